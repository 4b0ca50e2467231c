//! Tests that blocks which give a member more than its share are detected.

use std::sync::Arc;

use driftless_protocol::agreed::block::{Block, Closing, Counted, Item, Payload, Slot, Work};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::{Admission, EXTENSIBLE_RULES};
use driftless_protocol::agreed::membership::{ControlPage, Draw};
use driftless_protocol::agreed::transition::{Aggregation, Part};
use driftless_protocol::basics::identity::{Hash, PeerKey, Signature};
use driftless_protocol::basics::positions::Piece;

use super::{Influence, Step};
use crate::setup::Setup;

/// A session of four whose first slot counts two of them.
fn step() -> (Influence, ControlPage, Block, ControlPage, Vec<Aggregation>) {
    let charter = Arc::new(Charter::new(Setup::small(1, 4).sealed_manifest()).unwrap());
    let before = charter.genesis_control();
    let payload = Payload::Blob { root: Hash::default(), length: 1 };
    let slot = Slot { stream: 0, ordinal: 0 };
    let counted = |member: u16, steps: u32| Counted {
        member,
        payload: payload.clone(),
        work: Work {
            steps,
            tokens: u64::from(steps) * 8,
            samples: before.members[usize::from(member)].positions().first(2 * u64::from(steps)),
            speed: 1,
        },
        signature: Signature([0; 64]),
    };
    let closing = Closing { slot, counted: vec![counted(0, 6), counted(2, 6)] };
    let block = Block {
        height: 1,
        generation: 0,
        parent: charter.session,
        items: vec![Item::Close(closing)],
        digest: Hash::default(),
    };
    let part = |index: usize| Part {
        member: before.members[index].key,
        payload: payload.clone(),
        tokens: 48,
        weight: 48,
        missed: 0,
    };
    let aggregations = vec![Aggregation { slot, drawn: 2, parts: vec![part(0), part(2)], masks: Vec::new() }];
    let after = ControlPage { counted_tokens: 96, ..before.clone() };
    (Influence::new(charter), before, block, after, aggregations)
}

fn change(block: &mut Block, change: impl FnOnce(&mut Vec<Counted>)) {
    let Item::Close(closing) = &mut block.items[0] else { unreachable!() };
    change(&mut closing.counted);
}

fn verdict(change_block: impl FnOnce(&mut Vec<Counted>)) -> Result<(), String> {
    let (influence, before, mut block, after, aggregations) = step();
    change(&mut block, change_block);
    influence.observe(Step { before: &before, block: &block, after: &after, aggregations: &aggregations })
}

#[test]
fn what_is_allowed_is_allowed() {
    assert_eq!(verdict(|_| {}), Ok(()));
}

#[test]
fn claims_beyond_the_lease_are_seen() {
    let broken = |change: &dyn Fn(&mut Work)| verdict(|counted| change(&mut counted[1].work)).unwrap_err();
    let first = |work: &Work| work.samples.pieces()[0];
    assert!(broken(&|work| work.samples.push(Piece { start: 1 << 40, samples: 1 })).contains("not lease"));
    assert!(broken(&|work| work.samples.push(Piece { samples: 1, ..first(work) })).contains("twice"));
    assert!(broken(&|work| work.tokens = 49).contains("than its steps can contain"));
    assert!(broken(&|work| work.steps = 37).contains("leases allow"));
}

#[test]
fn weights_are_at_most_twice_the_median() {
    // One claims 48 tokens, one 8, one 8: the first weighs 16.
    let (influence, before, mut block, after, mut aggregations) = step();
    change(&mut block, |counted| {
        let used = |member: usize| before.members[member].positions().first(2);
        let work = |member| Work { steps: 1, tokens: 8, samples: used(member), speed: 1 };
        counted[1].work = work(2);
        let work = work(3);
        counted.push(Counted { member: 3, work, ..counted[1].clone() });
    });
    let parts = &mut aggregations[0].parts;
    let third = Part { member: before.members[3].key, ..parts[1].clone() };
    parts.push(third);
    for (part, tokens) in parts.iter_mut().zip([16, 8, 8]) {
        (part.tokens, part.weight) = (tokens, tokens);
    }
    let after = ControlPage { counted_tokens: 32, ..after };
    let observe = |after: &ControlPage, aggregations: &[Aggregation]| {
        influence.observe(Step { before: &before, block: &block, after, aggregations })
    };
    assert_eq!(observe(&after, &aggregations), Ok(()));
    let more = ControlPage { counted_tokens: 64, ..after.clone() };
    assert!(observe(&more, &aggregations).unwrap_err().contains("64 tokens are counted"));
    aggregations[0].parts[0].tokens = 48;
    assert!(observe(&after, &aggregations).unwrap_err().contains("weights that differ"));
}

#[test]
fn counting_a_member_twice_or_an_unselected_or_banned_one_is_detected() {
    assert!(verdict(|counted| counted[1].member = 0).unwrap_err().contains("twice"));
    let (influence, mut before, block, after, aggregations) = step();
    let keys: Vec<PeerKey> = before.members.iter().map(|member| member.key).collect();
    let observe = |before: &ControlPage, after: &ControlPage| {
        influence.observe(Step { before, block: &block, after, aggregations: &aggregations })
    };
    before.draws = vec![Draw { ordinal: 0, members: Some(keys[1..].to_vec()) }];
    assert!(observe(&before, &after).unwrap_err().contains("without being selected"));
    before.draws = vec![Draw { ordinal: 0, members: Some(keys.clone()) }];
    assert_eq!(observe(&before, &after), Ok(()));
    let convicted = ControlPage { convicted: vec![keys[2]], ..before.clone() };
    assert!(observe(&convicted, &after).unwrap_err().contains("banned"));
    let stays = ControlPage { convicted: vec![keys[1]], ..after.clone() };
    assert!(observe(&before, &stays).unwrap_err().contains("is still a member"));
}

/// Members 0 and 2 are counted, and only members 4 to 7 are established.
#[test]
fn with_reserves_counted_newcomers_stay_and_the_others_get_a_quarter_of_the_free_positions() {
    let verdict = |has_reserves: bool, selected: [usize; 4]| {
        let mut setup = Setup::small(1, 8);
        setup.manifest.reserves = has_reserves;
        (setup.manifest.rules, setup.manifest.max_contributors) = (EXTENSIBLE_RULES, 4);
        setup.manifest.admission = Admission::Invitation { issuer: setup.signers()[0].key() };
        let charter = Arc::new(Charter::new(setup.sealed_manifest()).unwrap());
        let mut control = charter.genesis_control();
        control.members[4..].iter_mut().for_each(|member| member.counted = 8);
        let key = |index: usize| control.members[index].key;
        let counted = [0, 2].map(key);
        control.draws = vec![Draw { ordinal: 1, members: Some(selected.map(key).to_vec()) }];
        Influence::new(charter).draws(&control, &step().2, &counted, |_| true)
    };
    assert_eq!(verdict(true, [0, 1, 2, 4]), Ok(()));
    assert!(verdict(true, [0, 1, 2, 3]).unwrap_err().contains("2 newcomers among 2"));
    assert!(verdict(false, [0, 2, 4, 5]).unwrap_err().contains("2 newcomers among 4"));
}

#[test]
fn leases_and_admissions_are_bounded() {
    let (influence, before, mut block, mut after, aggregations) = step();
    after.members[1].leases[0].samples += 1;
    let observe = |block: &Block, after: &ControlPage| {
        influence.observe(Step { before: &before, block, after, aggregations: &aggregations })
    };
    assert!(observe(&block, &after).unwrap_err().contains("leases 25 samples of 24"));
    after.members[1].leases[0].samples -= 1;
    let signer = driftless_protocol::basics::identity::Signer::from_seed([9; 32]);
    let scope = driftless_protocol::basics::identity::Scope { session: Hash::default(), generation: 0 };
    let join = driftless_protocol::agreed::block::Join { height: 0, admittance: None };
    let join = signer.seal(driftless_protocol::basics::identity::Domain::Join, scope, join);
    block.items.extend(vec![Item::Join(join); 17]);
    assert!(observe(&block, &after).unwrap_err().contains("17 members join"));
}
