//! `join` and `plan` show what a session costs, and refuse one that does not fit.

use super::User;

#[test]
fn a_session_is_shown_before_anything_is_stored_and_refused_if_it_does_not_fit() {
    let (creator, joiner) = (User::new(), User::new());
    let (_node, invitation) = creator.creates("plays");
    creator.runs("pause").done();
    let objects = joiner.objects(&format!("plan {invitation}"));
    let (costs, terms) = (&objects[0], &objects[1]);
    assert_eq!(
        (&costs["event"], &costs["peers"], &terms["event"]),
        (&"costs".into(), &2.into(), &"terms".into())
    );
    // The text has 40,000 bytes. A snapshot adds two arrays of float32.
    let snapshot = 8 * costs["parameters"].as_u64().unwrap();
    assert!([40_000, 40_000 + snapshot].contains(&costs["download"].as_u64().unwrap()), "{costs}");
    assert!(costs["sent_per_day"].as_u64() > Some(0) && costs["seconds_left"].as_u64() > Some(0), "{costs}");
    joiner.runs(&format!("plan {invitation} --peers 8")).refused(2, &["cannot be used with"]);

    for (flag, resource) in
        [("--disk", "of disk space"), ("--memory", "of memory"), ("--monthly", "of traffic")]
    {
        joiner.runs(&format!("set {flag} 30kB")).done();
        let refusal = joiner.runs(&format!("join {invitation}"));
        assert_eq!(refusal.code, Some(1));
        for phrase in ["traffic a day", "plays does not fit", resource, flag, "--force"] {
            assert!(refusal.stderr.contains(phrase), "{phrase}: {refusal:?}");
        }
        joiner.runs(&format!("set {flag} unlimited")).done();
    }
    assert!(!joiner.dir().join("sessions").exists());
}
