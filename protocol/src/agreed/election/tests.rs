use super::*;
use crate::agreed::membership::LeaseRules;

fn key(n: u8) -> PeerKey {
    PeerKey([n; 32])
}

/// `seats` seats and as many members behind them, all of whom qualify, the higher the better.
fn page(seats: u8, members: u8) -> ControlPage {
    let leases = LeaseRules { target: 0, max_lag: 4, window: 1, batch: 1 };
    let mut control = ControlPage::genesis(1, (1..=seats).map(key).collect(), leases);
    for n in seats + 1..=members {
        control.admit(key(n), leases);
    }
    for member in &mut control.members {
        member.counted = 64 + u32::from(member.key.0[0]);
        (member.recent, member.stands) = (u64::MAX, true);
    }
    control
}

fn member(control: &mut ControlPage, n: u8) -> &mut Member {
    let index = control.index_of(&key(n)).unwrap();
    &mut control.members[index]
}

fn seats(control: &ControlPage) -> Vec<u8> {
    control.seats.iter().map(|key| key.0[0]).collect()
}

/// As many blocks as it takes, proposed in turn by those who are heard.
fn absent(control: &mut ControlPage, gone: &[u8], blocks: usize, proposers: usize) {
    let authors: Vec<usize> = (0..control.seats.len())
        .filter(|seat| !gone.contains(&control.seats[*seat].0[0]))
        .take(proposers)
        .collect();
    let present: Vec<u8> = (0..control.seats.len() as u8)
        .filter(|seat| !gone.contains(&control.seats[usize::from(*seat)].0[0]))
        .collect();
    for block in 0..blocks {
        call_roll(control, authors[block % authors.len()], &present);
    }
}

#[test]
fn a_committee_of_one_grows_to_four_in_one_block_and_to_sixteen_one_by_one() {
    let mut control = page(1, 3);
    assert!(!turn_seats(&mut control, false, MAX_SEATS), "two candidates are not three");
    let mut control = page(1, 30);
    let mut sizes = Vec::new();
    while turn_seats(&mut control, false, MAX_SEATS) {
        sizes.push(control.seats.len());
    }
    assert_eq!(sizes, (4..=16).collect::<Vec<_>>());
    // By counted slots, the most first.
    assert_eq!(seats(&control)[..5], [1, 30, 29, 28, 27]);
}

#[test]
fn candidates_are_those_who_stand_and_were_counted_in_nine_of_ten_and_last() {
    let mut control = page(1, 9);
    member(&mut control, 9).stands = false;
    member(&mut control, 8).counted = 63;
    member(&mut control, 7).recent = u64::MAX << 7 | 1;
    member(&mut control, 6).recent = u64::MAX << 1;
    member(&mut control, 5).recent = u64::MAX << 6 | 0b10_0001 | 0b1_1110;
    member(&mut control, 4).counted = 90;
    // 7: 58 of 64 is nine of ten; 5 was counted in all.
    assert_eq!(candidates(&control).iter().map(|key| key.0[0]).collect::<Vec<_>>(), [4, 7, 5, 3, 2]);
    member(&mut control, 7).recent = u64::MAX << 8 | 1;
    assert!(!candidates(&control).contains(&key(7)), "57 of 64 are not");
}

#[test]
fn a_voter_resigns_only_if_the_others_can_do_without_it() {
    // The seats, the members, the owner, and the seats after the second voter has withdrawn.
    for (count, members, owner, expected) in [
        (4, 5, None, &[1, 5, 3, 4][..]),
        (5, 5, None, &[1, 3, 4, 5]),
        (4, 4, Some(1), &[1]),
        (4, 4, Some(2), &[1, 2, 3, 4]),
        (4, 4, None, &[1, 2, 3, 4]),
    ] {
        let (mut control, owner) = (page(count, members), owner.map(key));
        member(&mut control, 2).stands = false;
        resign(&mut control, &key(2), owner);
        turn_seats(&mut control, false, MAX_SEATS);
        owner.into_iter().for_each(|owner| _ = fall_back(&mut control, owner));
        assert_eq!(seats(&control), expected);
        assert!(control.attendance.iter().all(|attendance| !attendance.vacant));
    }
}

#[test]
fn equal_candidates_are_ranked_by_key() {
    let mut control = page(1, 6);
    control.members.iter_mut().for_each(|member| member.counted = 70);
    assert_eq!(candidates(&control), [2, 3, 4, 5, 6].map(key));
}

#[test]
fn silence_takes_as_many_blocks_as_seats_and_one_proposer_more_than_may_lie() {
    let mut control = page(16, 16);
    absent(&mut control, &[7], 15, 6);
    assert_eq!(silent_seats(&control).count(), 0, "15 blocks of 16");
    absent(&mut control, &[7], 1, 6);
    assert_eq!(silent_seats(&control).collect::<Vec<_>>(), [6]);
    let mut control = page(16, 16);
    absent(&mut control, &[7], 200, 5);
    assert_eq!(silent_seats(&control).count(), 0, "five may lie");
    absent(&mut control, &[], 1, 1);
    absent(&mut control, &[7], 15, 15);
    assert_eq!(silent_seats(&control).count(), 0, "in a row");
}

#[test]
fn a_silent_seat_is_refilled_in_the_same_block() {
    let mut control = page(4, 6);
    absent(&mut control, &[2], 4, 3);
    assert!(turn_seats(&mut control, false, MAX_SEATS));
    assert_eq!(seats(&control), [1, 6, 3, 4]);
    assert!(!member(&mut control, 2).stands, "it has to stand again");
    assert!(turn_seats(&mut control, false, MAX_SEATS), "and the next candidate is one more");
    assert_eq!(seats(&control), [1, 6, 3, 4, 5]);
}

#[test]
fn without_candidates_a_seat_goes_but_never_below_four() {
    let mut control = page(16, 16);
    absent(&mut control, &[3, 5, 9, 11, 16], 16, 11);
    assert!(turn_seats(&mut control, false, MAX_SEATS));
    assert_eq!(seats(&control), [1, 2, 4, 6, 7, 8, 10, 12, 13, 14, 15]);
    let mut control = page(5, 5);
    absent(&mut control, &[2, 4], 5, 3);
    assert!(turn_seats(&mut control, false, MAX_SEATS));
    assert_eq!(seats(&control), [1, 2, 3, 5]);
    assert!(!turn_seats(&mut control, false, MAX_SEATS), "the other one stays, and counts");
    absent(&mut control, &[], 1, 1);
    assert_eq!(silent_seats(&control).count(), 0, "and may come back");
}

#[test]
fn what_proposers_saw_stays_theirs_when_seats_go() {
    let mut control = page(7, 7);
    // Seats 0 and 5 saw that 3 was absent.
    let present: Vec<u8> = vec![0, 1, 2, 4, 5, 6];
    call_roll(&mut control, 0, &present);
    call_roll(&mut control, 5, &present);
    assert_eq!(control.attendance[3].by, 0b10_0001);
    remove(&mut control, 2);
    assert_eq!(control.attendance[2].by, 0b1_0001, "5 is 4 now");
    replace(&mut control, 4, key(40));
    assert_eq!(control.attendance[2].by, 1, "a new holder saw nothing");
}

#[test]
fn who_leaves_is_replaced_and_who_returns_in_time_sits_again() {
    let mut control = page(4, 4);
    vacate(&mut control, &key(3));
    assert!(!turn_seats(&mut control, false, MAX_SEATS), "there is nobody: the seat stays, and counts");
    assert_eq!((control.seat_of(&key(3)), control.seats.len()), (None, 4));
    seat_again(&mut control, &key(3));
    assert_eq!(control.seat_of(&key(3)), Some(2));
    let mut control = page(4, 5);
    vacate(&mut control, &key(3));
    assert!(turn_seats(&mut control, false, MAX_SEATS));
    assert_eq!(seats(&control), [1, 2, 5, 4]);
}

#[test]
fn quick_seats_are_the_first_four_and_take_two_slots_in_a_row() {
    let mut control = page(1, 6);
    control.members.iter_mut().for_each(|member| (member.counted, member.recent) = (2, 0b101));
    assert!(!turn_seats(&mut control, true, MAX_SEATS));
    control.members.iter_mut().for_each(|member| member.recent = 0b11);
    assert!(!turn_seats(&mut control, false, MAX_SEATS));
    assert!(turn_seats(&mut control, true, MAX_SEATS));
    assert!(!turn_seats(&mut control, true, MAX_SEATS), "the fifth seat takes 64 slots");
    assert_eq!(control.seats.len(), 4);
}

#[test]
fn a_committee_stops_growing_at_its_number_of_seats() {
    let mut control = page(1, 30);
    while turn_seats(&mut control, false, 7) {}
    assert_eq!(control.seats.len(), 7);
}

#[test]
fn only_a_steady_candidate_with_twice_the_bandwidth_takes_the_slowest_seat() {
    let mut control = page(4, 8);
    for (n, rate) in [(1, 30), (2, 20), (3, 25), (5, 39), (6, 500), (7, 1000)] {
        control.set_uplink(key(n), rate);
    }
    (member(&mut control, 6).counted, member(&mut control, 6).recent) = (3, 0b111);
    member(&mut control, 7).stands = false;
    assert!(!seat_faster(&mut control), "39 is less than twice 20, and the fourth voter's link is unknown");
    member(&mut control, 6).recent = 0b1111;
    absent(&mut control, &[3], 1, 1);
    assert!(!seat_faster(&mut control), "the quorum would depend on the newcomer");
    absent(&mut control, &[2], 1, 1);
    assert!(seat_faster(&mut control));
    assert_eq!(seats(&control), [1, 6, 3, 4]);
    assert!(!seat_faster(&mut control));
}

#[test]
fn a_silent_voter_loses_its_bandwidth_and_the_fastest_candidate_replaces_it() {
    let mut control = page(4, 8);
    for (n, rate) in [(2, 1000), (5, 30), (8, 20)] {
        control.set_uplink(key(n), rate);
    }
    absent(&mut control, &[2], 4, 3);
    assert!(turn_seats(&mut control, false, 4));
    assert_eq!((seats(&control), control.uplink(&key(2))), (vec![1, 5, 3, 4], 0));
}

#[test]
fn a_reserve_that_would_win_a_seat_takes_the_place_of_the_slowest_contributor() {
    let (mut control, counted) = (page(4, 9), (1..=6).map(key).collect::<Vec<_>>());
    for (n, rate) in (1..).zip([100, 50, 100, 100, 80, 60, 119, 0, 0]) {
        control.set_uplink(key(n), rate);
    }
    let selected = |control: &mut ControlPage, counted: &[PeerKey]| {
        control.fill_places(counted, crate::Hash([0; 32]), 6);
        control.drawn(0, crate::Hash([0; 32]), 6).iter().map(|key| key.0[0]).collect::<Vec<_>>()
    };
    assert_eq!(selected(&mut control, &counted), [1, 2, 3, 4, 5, 6], "119 is not twice 60");
    control.set_uplink(key(8), 120);
    assert_eq!(selected(&mut control, &counted), [1, 2, 3, 4, 5, 8]);
    control.set_uplink(key(9), 1000);
    assert_eq!(selected(&mut control, &counted[..5]), [1, 2, 3, 4, 5, 9], "a place was free");
    member(&mut control, 9).missed[0] = 4;
    member(&mut control, 8).stands = false;
    assert_eq!(selected(&mut control, &counted), [1, 2, 3, 4, 5, 6]);
}
