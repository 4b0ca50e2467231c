//! A joiner sees a session's terms, and can insist on them and on the keys of the others.

use super::{Site, assert_refused, await_phrase};

#[test]
fn a_joiner_sees_the_terms_and_is_refused_where_they_fall_short() {
    let [ward, other] = [(); 2].map(|()| Site::new());
    let (_creator, invitation) = ward.create("--open --min-sites 2 --batch 1 --period 2");
    let join = format!("join {invitation} --data TABLE");
    let terms = other.last_line(&format!("{join} --show-terms --expect-creator {}", ward.key()));
    assert_eq!((&terms["event"], &terms["creator"]), (&"terms".into(), &ward.key().into()));
    assert_eq!((&terms["closed"], &terms["secure_aggregation"]), (&false.into(), &false.into()));
    assert_eq!(terms["rows_per_update"], 2);
    let shown = other.run(&format!("{join} --show-terms")).done();
    assert_eq!(shown.matches("warning:").count(), 1, "{shown}");
    assert_refused(other.run(&join), 1, "--accept-open");
    let wrong_creator = format!("--expect-creator {}", other.key());
    for flag in ["--require-closed", "--require-secure-aggregation", "--require-rows 3", &wrong_creator] {
        let name = flag.split(' ').next().unwrap();
        assert_refused(other.run(&format!("{join} {flag}")), 1, &format!("does not meet {name}"));
    }
    other.run("run").refused(1, &["no session"]);
}

#[test]
fn a_site_sends_nothing_among_keys_that_it_does_not_expect() {
    let [ward, other, absent] = [(); 3].map(|()| Site::new());
    let (_creator, invitation) = ward.create("--min-sites 2");
    let join = format!("join {invitation} --data TABLE");
    let unexpected = format!("{} takes part", ward.key());
    for command in [&format!("{join} --expect-sites {}", absent.key()), "run"] {
        let mut joiner = other.start(command);
        await_phrase(&mut joiner, &unexpected);
        other.stop(joiner);
        assert_eq!(other.last_line("audit ward")["updates"], 0);
    }
    other.start(&format!("{join} --expect-creator {}", ward.key())).event("announced");
}
