use super::*;

const CREATOR: PeerKey = PeerKey([1; 32]);

fn key(number: u8) -> PeerKey {
    PeerKey([number; 32])
}

fn at(seconds: u64) -> Time {
    Time::default() + Span::seconds(seconds)
}

/// An elected session, seen by the peer with this number.
fn scene(me: u8) -> Scene {
    Scene {
        name: "plays".into(),
        me: key(me),
        creator: Some(CREATOR),
        resetter: Some(CREATOR),
        closed: false,
        has_owner: false,
        has_end: true,
        slow: None,
    }
}

fn absence(away: &[(u8, Option<u64>)], voters: usize, needed: usize) -> Obstacle {
    let away = away.iter().map(|(number, heard)| (key(*number), heard.map(at))).collect();
    Obstacle::Voters(Absence { away, voters, needed })
}

#[test]
fn the_first_seconds_of_connecting_are_no_trouble() {
    let alone = absence(&[(1, None)], 1, 1);
    let wait = scene(2).explain(&alone, at(0), at(9), 0, true);
    assert_eq!(
        (wait.matter, wait.what.as_str()),
        (Matter::Connecting, "connecting to the creator (01010101)")
    );
    let wait = scene(2).explain(&alone, at(0), at(12), 0, true);
    assert_eq!(wait.matter, Matter::Voters);
    assert_eq!(
        wait.what,
        "the creator (01010101) has not answered for 12 s, and there is no quorum without it"
    );
}

#[test]
fn a_member_gets_advice_when_the_creator_is_offline() {
    let wait = scene(2).explain(&absence(&[(1, Some(70))], 1, 1), at(95), at(130), 0, true);
    assert_eq!((wait.seconds, wait.mends_itself, wait.missing.as_slice()), (35, true, [CREATOR].as_slice()));
    assert!(wait.what.contains("for 1 min 00 s"), "{}", wait.what);
    let phrases =
        ["resumes automatically", "online", "has ended", "new invitation", "new plays-2 --from plays"];
    for (line, phrase) in wait.advice.iter().zip(phrases) {
        assert!(line.contains(phrase), "{line}");
    }
    assert_eq!(wait.advice.len(), phrases.len());
}

#[test]
fn without_a_quorum_the_advice_is_a_reset_by_the_creator() {
    let two = absence(&[(3, Some(10)), (4, None)], 4, 3);
    let wait = scene(1).explain(&two, at(40), at(50), 1, true);
    assert_eq!(
        wait.what,
        "2 of 4 voters are online, and a quorum needs 3; no answer from: 03030303 for 40 s, 04040404 for 50 \
         s"
    );
    assert_eq!(
        wait.advice,
        [
            "training resumes automatically as soon as one of them is back",
            "if they are gone permanently: `driftless reset plays --yes` makes the reachable peers the new \
             voters"
        ]
    );
    let wait = scene(2).explain(&two, at(40), at(50), 1, true);
    assert!(wait.advice[1].contains("the creator can run `driftless reset --yes`"), "{:?}", wait.advice);
}

#[test]
fn each_kind_of_turn_has_its_own_explanation() {
    let said = |obstacle| scene(2).explain(&obstacle, at(0), at(70), 3, true);
    let matters = [Obstacle::Admission, Obstacle::Draw, Obstacle::Lease, Obstacle::Convicted]
        .map(|obstacle| said(obstacle).matter);
    assert_eq!(matters, [Matter::Admission, Matter::Draw, Matter::Lease, Matter::ShownOut]);
    let uninvited = said(Obstacle::Uninvited { issuer: CREATOR });
    assert!(uninvited.what.contains("not from the creator (01010101)"), "{}", uninvited.what);
    assert!(!uninvited.mends_itself && uninvited.matter.only_follows());
}

#[test]
fn a_peer_that_gets_messages_but_no_files_is_advised_about_nat() {
    let behind = Obstacle::Behind { height: 0, target: 11, pages: None };
    assert_eq!(scene(2).explain(&behind, at(0), at(19), 1, false).matter, Matter::Behind);
    assert_eq!(scene(2).explain(&behind, at(0), at(70), 1, true).matter, Matter::Behind);
    let wait = scene(2).explain(&behind, at(0), at(70), 1, false);
    assert_eq!(wait.matter, Matter::OutOfReach);
    assert!(wait.advice[1].contains("--advertise"), "{wait:?}");
}
