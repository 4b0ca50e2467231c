//! Tests with the random simulations of `search`.

use driftless_protocol::agreed::manifest::{Admission, Manifest};
use driftless_protocol::basics::time::Span;
use driftless_sim::faults::Fault;
use driftless_sim::network::Reach;
use driftless_sim::search::{Draw, Finding, search, shrink, try_out};

use crate::support::at;

/// Whether a seed's settings are random. The planner, which decides the others, is slow in a test build.
fn is_quick_to_draw(seed: &u64) -> bool {
    seed % 5 != 2
}

/// `./test long search` tries 2,000 new ones.
#[test]
fn a_hundred_random_simulations_keep_every_invariant_and_finish() {
    let found = search(0..100, 2, &|_| {});
    assert!(found.is_none(), "{found:?}");
}

/// Regression seeds: uploads slower than training (52132, 55144); a voter with an older folder that must
/// repeat the statements reported back to it (65438); newcomers among three or fewer selected members
/// (15295); a deadline that excludes half of the members at every slot (66917).
#[test]
fn regression_seeds_finish() {
    for seed in [52_132, 55_144, 65_438, 15_295, 66_917] {
        assert_eq!(try_out(&Draw::streaming(seed)), Ok(()), "seed {seed}");
    }
}

/// A peer must switch away from a source with a twentieth of the minimum bandwidth. Otherwise slots take
/// minutes (1117), and a voter still lacks the last block when the others exit (2184).
#[test]
fn no_peer_waits_for_a_slow_link_where_others_have_the_blob() {
    for seed in [1_117, 2_184] {
        assert_eq!(try_out(&Draw::with_oldest_rules(seed)), Ok(()), "seed {seed}");
    }
}

/// Nine peers with steps of a second and many audits, in batches that the deadline cuts short.
#[test]
fn the_slowest_kind_of_simulation_finishes_in_time() {
    assert_eq!(try_out(&Draw::new(3_941)), Ok(()));
}

/// The only peer is resumed while its disk is full, and crashes before there is space again.
#[test]
fn a_crash_does_not_undo_the_end_of_a_pause() {
    assert_eq!(try_out(&Draw::new(8_716)), Ok(()));
}

/// A voter has objected to a liar's update at the height before, and it is a halted voter's turn to propose.
#[test]
fn an_objection_does_not_lengthen_later_timeouts() {
    assert_eq!(try_out(&Draw::new(11_615)), Ok(()));
}

/// Voters began to download from a member with a slow link just before its retry failed.
#[test]
fn a_download_that_outlasts_a_retry_is_not_another_timeout() {
    assert_eq!(try_out(&Draw::new(16_479)), Ok(()));
}

/// It announced its updates before they had arrived anywhere, and proposed them at each of its turns.
#[test]
fn a_voter_with_a_slow_uplink_does_not_stall_timed_rounds() {
    assert_eq!(try_out(&Draw::new(779)), Ok(()));
}

/// It pushed its update to all members, who were still waiting for it when the voters exited.
#[test]
fn a_contributor_with_a_slow_uplink_does_not_keep_others_from_the_last_block() {
    for seed in [1_256, 1_725] {
        assert_eq!(try_out(&Draw::new(seed)), Ok(()), "seed {seed}");
    }
}

/// Only a restarted voter is ready to close a round of sites, so the others have nothing to propose until the heartbeat.
#[test]
fn waiting_for_the_heartbeat_does_not_lengthen_later_timeouts() {
    assert_eq!(try_out(&Draw::new(1_597)), Ok(()));
}

#[test]
fn a_rollback_of_scripts_keeps_their_counted_tokens() {
    assert_eq!(try_out(&Draw::new(217)), Ok(()));
}

#[test]
fn a_ban_before_the_start_leaves_no_slot_waiting() {
    for seed in [513_505_137, 900_000_707] {
        assert_eq!(try_out(&Draw::new(seed)), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_joiner_that_disconnects_before_its_admission_is_not_waited_for() {
    assert_eq!(try_out(&Draw::new(700_300_087)), Ok(()));
}

#[test]
fn a_member_that_cannot_rebuild_its_state_is_not_waited_for() {
    assert_eq!(try_out(&Draw::new(920_002_067)), Ok(()));
}

/// Its repair has halted at a height before its admission.
#[test]
fn a_member_that_has_halted_is_not_waited_for() {
    assert_eq!(try_out(&Draw::new(609_445_902)), Ok(()));
}

#[test]
fn a_voter_that_has_missed_a_members_departure_follows_the_others() {
    assert_eq!(try_out(&Draw::new(950_000_317)), Ok(()));
}

#[test]
fn restarted_voters_do_not_wait_for_a_newcomer_that_has_gone() {
    for seed in [221_900_232, 391_297_497] {
        assert_eq!(try_out(&Draw::new(seed)), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_pause_during_a_checkpoint_does_not_exceed_the_budget_of_writes() {
    assert_eq!(try_out(&Draw::new(391_305_822)), Ok(()));
}

#[test]
fn a_slow_push_does_not_hold_up_a_blob_that_others_have() {
    assert_eq!(try_out(&Draw::new(900_005_799)), Ok(()));
}

#[test]
fn members_that_skip_a_round_and_contribute_after_all_do_not_refuse_its_closing() {
    assert_eq!(try_out(&Draw::new(900_005_399)), Ok(()));
}

/// Each optional feature occurs in a tenth to a quarter of the simulations.
#[test]
fn every_kind_of_fault_occurs_in_some_simulations() {
    let draws: Vec<Draw> = (0..1000).map(Draw::streaming).collect();
    let share = |of: &dyn Fn(&Draw) -> bool| draws.iter().filter(|draw| of(draw)).count();
    let faulty =
        |draw: &Draw, of: &dyn Fn(&Fault) -> bool| draw.setup.faults.iter().any(|(_, fault)| of(fault));
    let worlds = [
        share(&|draw| draw.setup.link.duplicated > 0),
        share(&|draw| draw.setup.peers.iter().any(|peer| peer.reach != Reach::Dialable)),
        share(&|draw| draw.setup.peers.iter().any(|peer| peer.drift != 0)),
        share(&|draw| draw.setup.peers.iter().any(|peer| peer.jitter > 0)),
        share(&|draw| faulty(draw, &|fault| matches!(fault, Fault::Slow { .. }))),
        share(&|draw| faulty(draw, &|fault| matches!(fault, Fault::Full { .. }))),
    ];
    assert!(worlds.iter().all(|worlds| (100..=250).contains(worlds)), "{worlds:?}");
    // Every fault has ended by the time of the last one, also if voters must be elected first.
    for draw in draws.into_iter().chain((0..1000).filter(is_quick_to_draw).map(Draw::new)) {
        let over = |(at, fault): &(driftless_protocol::basics::time::Time, Fault)| match fault {
            Fault::Full { lasting, .. } | Fault::Slow { lasting, .. } => *at + *lasting <= draw.faults_end(),
            _ => *at <= draw.faults_end(),
        };
        assert!(draw.setup.faults.iter().all(over), "{:?}", draw.setup.faults);
    }
}

#[test]
fn about_half_of_the_simulations_with_random_settings_have_rules_7() {
    let newest =
        (0..375).filter(is_quick_to_draw).filter(|seed| Draw::new(*seed).setup.manifest.rules == 7).count();
    assert!((120..=180).contains(&newest), "{newest}");
}

#[test]
fn the_search_covers_the_sessions_that_users_get() {
    // No other simulation has both an owner and the default deadline of ten minutes.
    let is_decided = |it: &Manifest| it.features().recovery && it.deadline.maximum >= Span::seconds(600);
    // The first seeds have the common kinds, and the later ones the rare kinds.
    let seeds = (0..70).chain([142, 157, 172, 197, 272, 357, 452]);
    let decided: Vec<_> =
        seeds.map(|seed| Draw::new(seed).setup.sealed_manifest()).filter(is_decided).collect();
    assert!(decided.len() >= 18, "{}", decided.len());
    let covers = |what: &str, is_it: fn(&Manifest) -> bool| assert!(decided.iter().any(is_it), "{what}");
    covers("from scratch with the default of four peers", |it| it.tuned_for == Some(4));
    covers("from scratch with a forecast", |it| it.tuned_for > Some(4));
    covers("lookahead", |it| it.lookahead.is_some());
    covers("an encoded mean", |it| it.fast_voters);
    covers("LoRA", |it| it.origin.base().is_some() && it.outer_gain);
    covers("full fine-tuning", |it| it.training.learning_rate == 5e-5);
    covers("scripts that share a dataset", |it| it.crowd_warmup.is_some());
    covers("scripts at sites", |it| it.model.is_external() && it.data.is_private());
    covers("weighted sites", |it| it.max_site_weight.is_some());
    covers("a minimum of members", |it| it.min_members > 1);
    covers("--method fedcompass", |it| it.method.is_asynchronous());
    covers("--method co2", |it| it.method.window() == 2);
    covers("--open", |it| it.admission == Admission::Open);
}

/// Two of five voters that are off for good stop them; everything else is left out.
#[test]
fn a_finding_is_shrunk_to_what_it_takes() {
    let seed = (0..100)
        .find(|seed| Draw::new(*seed).setup.peers.iter().filter(|peer| peer.seat).count() == 5)
        .unwrap();
    let mut draw = Draw::new(seed);
    draw.setup.quorum = driftless_protocol::agreed::committee::QuorumRule::TwoThirds;
    let before = draw.setup.faults.len();
    for peer in [0, 1] {
        draw.setup.faults.push((at(500), Fault::Crash { peer, outputs: 0, down: None }));
    }
    draw.setup.faults.push((at(700), Fault::Crash { peer: 2, outputs: 3, down: Some(Span::millis(50)) }));
    let finding = try_out(&draw).unwrap_err();
    assert!(matches!(finding, Finding::Stuck(_)), "{finding}");
    let (cut, finding) = shrink(&draw, finding, &mut |_| {});
    assert!(matches!(finding, Finding::Stuck(_)));
    // One that is off is enough where it is the only one.
    let left = (cut.peers, cut.faults.clone(), cut.commands.clone());
    assert_eq!(left, (Some(1), Some(vec![before]), Some(vec![])));
    assert!(try_out(&cut.of(&draw)).is_err());
}

#[test]
fn a_voter_that_has_rebuilt_its_state_and_then_crashes_replays_its_vote_log() {
    assert_eq!(try_out(&Draw::new(262_449_853)), Ok(()));
}
