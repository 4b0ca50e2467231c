//! Tests of blocks with several items.

mod changes;
mod declarations;
mod groups;
mod random_blocks;

use std::sync::Arc;

use super::*;
use crate::agreed::block::{
    Announcement, Closing, Counted, Evidence, Grant, Guest, Join, Leave, Payload, Revocation, Role, Work,
};
use crate::agreed::committee::QuorumRule;
use crate::agreed::invitation::Ticket;
use crate::agreed::manifest::{
    Admission, Column, Data, Gaps, Kind, Label, Manifest, Rows, Scale, Schema, SiteSettings, TABLE_RULES,
    Target, Weight,
};
use crate::agreed::membership::MISSED_LIMIT;
use crate::basics::identity::{Domain, PeerKey, Signer};
use crate::basics::positions::Positions;
use crate::method::Method;
use crate::model::{GptShape, Model};

/// A member that one stream's closing removes was selected for the other stream's slot, and is counted
/// there.
#[test]
fn a_member_that_one_closing_removes_is_counted_by_the_next() {
    let signers = [1, 2].map(|n| Signer::from_seed([n; 32]));
    let mut keys = signers.each_ref().map(Signer::key).to_vec();
    keys.sort_unstable();
    let mut preset = Manifest::preset("gpt:tiny").unwrap();
    preset.model = Model::Gpt(GptShape { layers: 2, heads: 1, width: 4, context: 4, vocabulary: 256 });
    let Method::StreamingDiLoCo(method) = &mut preset.method else { unreachable!() };
    method.fragments = 2;
    let committee = Committee::Named { keys, quorum: QuorumRule::TwoThirds };
    let manifest = preset.manifest(committee, Data::Private { max_tokens_per_slot: 1 << 20 });
    let charter = Charter::new(Manifest { name: "two streams".into(), ..manifest }).unwrap();
    let mut state = charter.genesis_state();
    let silent = signers[0].key();
    let mut control = (*state.control).clone();
    let index = control.index_of(&silent).unwrap();
    control.members[index].missed[0] = MISSED_LIMIT - 1;
    state.control = control.into();

    let slot = Slot { stream: 1, ordinal: 0 };
    let scope = Scope { session: charter.session, generation: 0 };
    let length = charter.manifest.method.blob_bytes(charter.lengths[1]);
    let payload = Payload::Blob { root: Hash::of(b"an update"), length };
    let work = Work { steps: 1, tokens: 4, samples: Positions::default(), speed: 1 };
    let base = state.outer(1).digest();
    let announcement = Announcement { slot, base, payload: payload.clone(), work: work.clone() };
    let signature = signers[0].seal(Domain::Announcement, scope, announcement).signature;
    let counted = Counted { member: index as u16, payload: payload.clone(), work: work.clone(), signature };
    let items = [
        Item::Close(Closing { slot: Slot { stream: 0, ordinal: 0 }, counted: Vec::new() }),
        Item::Close(Closing { slot, counted: vec![counted] }),
    ];

    let parent = Parent { state: &state, hash: Hash::of(b"the parent") };
    let plan = check(&charter, parent, &items).unwrap();
    assert_eq!(plan.control.index_of(&silent), None);
    let parts: Vec<PeerKey> =
        plan.aggregations.iter().flat_map(|one| &one.parts).map(|part| part.member).collect();
    assert_eq!(parts, [silent]);

    // Where no samples are leased none are claimed: a claim could make a block of any length.
    let work = Work { samples: Positions::range(0, 1), ..work };
    let counted = Counted { member: index as u16, payload, work, signature };
    let refused = check(&charter, parent, &[Item::Close(Closing { slot, counted: vec![counted] })]);
    let reason = "the contribution claims samples, but this session leases none";
    assert_eq!(refused.unwrap_err(), Invalid::Contribution { slot, member: Some(silent), reason });
}

/// A member without an estimate sends its whole gradient, and afterwards only compressed changes. Any
/// other length is rejected.
#[test]
fn a_first_gradient_is_whole_is_kept_and_is_looked_after() {
    let signer = Signer::from_seed([1; 32]);
    let me = signer.key();
    let mut preset = Manifest::preset("gpt:tiny").unwrap().with_method(crate::method::MethodName::Ef21);
    preset.model = Model::Gpt(GptShape { layers: 1, heads: 1, width: 4, context: 4, vocabulary: 256 });
    let committee = Committee::Named { keys: vec![me], quorum: QuorumRule::TwoThirds };
    let manifest = preset.manifest(committee, Data::Private { max_tokens_per_slot: 1 << 20 });
    let charter = Arc::new(Charter::new(Manifest { name: "gradients".into(), ..manifest }).unwrap());
    let method = &charter.manifest.method;
    let values = charter.lengths[0];
    let close = |state: &State, head: Hash, bytes: &[u8]| {
        let slot = Slot { stream: 0, ordinal: state.control.closed[0] };
        let payload = Payload::Blob { root: Hash::of(bytes), length: bytes.len() as u64 };
        let work = Work { steps: 1, tokens: 4, samples: Positions::default(), speed: 1 };
        let base = state.outer(0).digest();
        let announcement = Announcement { slot, base, payload: payload.clone(), work: work.clone() };
        let scope = Scope { session: charter.session, generation: 0 };
        let signature = signer.seal(Domain::Announcement, scope, announcement).signature;
        let counted = vec![Counted { member: 0, payload, work, signature }];
        check(&charter, Parent { state, hash: head }, &[Item::Close(Closing { slot, counted })])
    };
    let run = |state: &State, plan: Plan, bytes: &[u8]| {
        let job = CandidateJob::new(0, charter.clone(), state.clone(), plan);
        job.run(&mut |_| Ok(bytes.to_vec()))
    };
    let gradient: Vec<f32> = (0..values).map(|index| (index % 5) as f32 - 2.0).collect();
    let (mut whole, mut sparse) = (Vec::new(), Vec::new());
    method.codec_after(0).unwrap().encode(&gradient, 0, &mut whole).unwrap();
    method.codec_after(1).unwrap().encode(&gradient, 0, &mut sparse).unwrap();

    let genesis = charter.genesis_state();
    let head = Hash::of(b"the parent");
    assert!(close(&genesis, head, &sparse).is_err(), "nothing is known that it would change");
    let first = run(&genesis, close(&genesis, head, &whole).unwrap(), &whole).unwrap();
    assert_eq!(first.estimates[&me].to_vec(), gradient);
    let Method::Ef21(numbers) = method else { unreachable!() };
    let moved = genesis.outer(0).to_vec().iter().zip(&gradient).map(|(x, g)| x - numbers.gamma * g).collect();
    let moved: Vec<f32> = moved;
    assert_eq!(first.outer(0).to_vec(), moved);

    assert!(close(&first, head, &whole).is_err(), "its gradient is known");
    let next = run(&first, close(&first, head, &sparse).unwrap(), &sparse).unwrap();
    assert_ne!(next.estimates[&me], first.estimates[&me]);
    assert_ne!(next.digest(), State { estimates: first.estimates.clone(), ..next.clone() }.digest());

    // A bit that changed in memory is found before it is computed with.
    let mut wrong = first.clone();
    let page = wrong.estimates[&me].pages()[0].decayed(3, 20);
    let estimate = wrong.estimates.remove(&me).unwrap().with_page(0, page);
    wrong.estimates.insert(me, estimate);
    let found = run(&wrong, close(&first, head, &sparse).unwrap(), &sparse);
    assert_eq!(found.unwrap_err(), CandidateError::Damaged { array: 1, fragment: 0, page: 0 });

    // What no state may hold.
    let (mut huge, mut bytes) = (gradient.clone(), Vec::new());
    huge[0] = 1.0e20;
    method.codec_after(0).unwrap().encode(&huge, 0, &mut bytes).unwrap();
    let refused = run(&genesis, close(&genesis, head, &bytes).unwrap(), &bytes);
    assert!(matches!(refused, Err(CandidateError::Contribution { member, .. }) if member == me));
}

/// A site with 164 training rows weighs 164 times as much as a site with one, and tokens are counted per
/// round.
#[test]
fn sites_are_weighted_by_their_rows_and_begin_together() {
    let signers = [1, 2].map(|n| Signer::from_seed([n; 32]));
    let mut keys = signers.each_ref().map(Signer::key).to_vec();
    keys.sort_unstable();
    let scale = Scale { middle: 0.0, spread: 1.0 };
    let schema = Schema {
        label: Label { name: "y".into(), holds: Target::Value(scale) },
        gaps: Gaps::Refused,
        columns: vec![Column { name: "x".into(), holds: Kind::Number(scale) }],
        balanced: false,
    };
    let charter = |start_with| {
        let rows = Rows::Sites(SiteSettings { weight: Weight::Rows { at_most: 200 }, start_with });
        let data = Data::Table { schema: schema.clone(), rows };
        let preset = Manifest::preset_of_rows(Model::named("linear:1-1").unwrap());
        let committee = Committee::Named { keys: keys.clone(), quorum: QuorumRule::TwoThirds };
        let manifest = preset.manifest(committee, data);
        Charter::new(Manifest { name: "houses".into(), ..manifest }).unwrap()
    };
    let slot = Slot { stream: 0, ordinal: 0 };
    let close = |charter: &Charter, rows: [u32; 2]| {
        let state = charter.genesis_state();
        let scope = Scope { session: charter.session, generation: 0 };
        let length = charter.manifest.method.blob_bytes(charter.lengths[0]);
        let payload = Payload::Blob { root: Hash::of(b"an update"), length };
        let counted = rows.iter().zip(&keys).zip(0..).map(|((rows, key), member)| {
            let samples = if *rows == 0 { Positions::default() } else { Positions::range(0, *rows) };
            let work = Work { steps: 12, tokens: 192, samples, speed: 1 };
            let base = state.outer(0).digest();
            let announcement = Announcement { slot, base, payload: payload.clone(), work: work.clone() };
            let signer = signers.iter().find(|signer| signer.key() == *key).unwrap();
            let signature = signer.seal(Domain::Announcement, scope, announcement).signature;
            Counted { member, payload: payload.clone(), work, signature }
        });
        let closing = Item::Close(Closing { slot, counted: counted.collect() });
        check(charter, Parent { state: &state, hash: Hash::of(b"the parent") }, &[closing])
    };
    let plan = close(&charter(2), [164, 1]).unwrap();
    let weights = |plan: &Plan| plan.aggregations[0].parts.iter().map(|part| part.weight).collect::<Vec<_>>();
    assert_eq!((weights(&plan), plan.control.counted_tokens), (vec![164, 1], 192));
    assert_eq!(
        weights(&close(&charter(1), [5000, 100]).unwrap()),
        [200, 100],
        "nobody weighs more than agreed"
    );
    assert!(
        matches!(close(&charter(1), [0, 1]), Err(Invalid::Contribution { .. })),
        "it says nothing of its rows"
    );
    assert!(matches!(close(&charter(3), [164, 1]), Err(Invalid::SlotNotOpen(_))), "a third house is awaited");
}

/// A single-use ticket admits one key, also repeatedly. A revoked ticket admits none.
#[test]
fn an_issuer_admits_the_intended_keys_and_revokes_them() {
    let [creator, ward, lab] = [1, 2, 3].map(|n| Signer::from_seed([n; 32]));
    let preset = Manifest::preset("mlp:4-4-2").unwrap();
    let committee = Committee::SoleVoter { key: creator.key() };
    let manifest = preset.manifest(committee, Data::Private { max_tokens_per_slot: 1 << 20 });
    let admission = Admission::Invitation { issuer: creator.key() };
    let manifest = Manifest { name: "wards".into(), rules: TABLE_RULES, admission, ..manifest };
    let charter = Charter::new(manifest).unwrap();
    let (session, scope) = (charter.session, Scope { session: charter.session, generation: 0 });
    let join = |who: &Signer, ticket: &Ticket, control: &ControlPage| {
        let join = Join { height: control.height, admittance: Some(ticket.admit(session, who.key())) };
        Item::Join(who.seal(Domain::Join, scope, join))
    };
    let revoke = |who: &Signer, key| {
        Item::Convict(Evidence::Revoked(who.seal(Domain::Revocation, scope, Revocation { key })))
    };
    let follow = |control: &ControlPage, item: Item| {
        let block = Block {
            height: control.height + 1,
            generation: 0,
            parent: Hash::default(),
            items: vec![item],
            digest: Hash::default(),
        };
        match follow(&charter, control, Hash::default(), &block) {
            Ok(plan) => Ok((*plan.control).clone()),
            Err(Invalid::Statement { reason, .. }) => Err(reason),
            Err(other) => panic!("{other}"),
        }
    };
    let issue = |guest, serial| Ticket::issue_to(guest, &creator, session, serial);
    let [one, anybody, lab_only] =
        [issue(Guest::One, 1), issue(Guest::Anybody, 2), issue(Guest::Key(lab.key()), 3)];

    let genesis = (*charter.genesis_state().control).clone();
    let with_ward = follow(&genesis, join(&ward, &one, &genesis)).unwrap();
    assert_eq!(
        follow(&with_ward, join(&lab, &one, &with_ward)),
        Err("the invitation was already used by another key")
    );
    let leave = Leave { height: with_ward.height };
    let without = follow(&with_ward, Item::Leave(ward.seal(Domain::Leave, scope, leave))).unwrap();
    assert_eq!(
        follow(&without, join(&lab, &one, &without)),
        Err("the invitation was already used by another key")
    );
    let again = follow(&without, join(&ward, &one, &without)).unwrap();
    assert!(again.index_of(&ward.key()).is_some());
    assert_eq!(ControlPage::from_bytes(&again.to_bytes()), Ok(again.clone()));

    let foreign = "the invitation is not signed by its issuer, or was issued to another key";
    assert_eq!(follow(&genesis, join(&ward, &lab_only, &genesis)), Err(foreign));
    assert!(follow(&genesis, join(&lab, &lab_only, &genesis)).is_ok());

    let removed = follow(&again, revoke(&creator, ward.key())).unwrap();
    assert_eq!(removed.index_of(&ward.key()), None);
    assert_eq!(
        follow(&removed, join(&ward, &anybody, &removed)),
        Err("the key is banned: it was revoked or signed conflicting messages")
    );
    let withdrawn = follow(&again, revoke(&creator, anybody.key())).unwrap();
    assert!(withdrawn.index_of(&ward.key()).is_some(), "who is in stays in");
    assert_eq!(follow(&withdrawn, join(&lab, &anybody, &withdrawn)), Err("the invitation was revoked"));
    let only = "only a member who may invite to a closed session can revoke";
    assert_eq!(follow(&again, revoke(&ward, creator.key())), Err(only));
    assert!(follow(&again, revoke(&creator, creator.key())).is_err());

    let as_role = |role, serial| {
        Ticket::granting(Grant { guest: Guest::Key(lab.key()), role }, &creator, session, serial)
    };
    let [follows, votes] = [as_role(Role::Follow, 4), as_role(Role::Vote, 5)];
    let only = "the invitation only allows following, not training";
    assert_eq!(follow(&genesis, join(&lab, &follows, &genesis)), Err(only));
    let both = follow(&genesis, join(&lab, &votes, &genesis)).unwrap();
    let both = follow(&both, join(&ward, &anybody, &both)).unwrap();
    let may = [&creator, &lab, &ward].map(|who| may_stand(&charter, &both, &who.key()));
    assert_eq!(may, [true, true, false]);

    // A member that the creator allows to invite can admit others and revoke its own invitations.
    let with_lab = follow(&genesis, join(&lab, &as_role(Role::Invite, 6), &genesis)).unwrap();
    let by_lab =
        |role, serial| Ticket::granting(Grant { guest: Guest::Anybody, role }, &lab, session, serial);
    let theirs = by_lab(Role::Contribute, 1);
    assert_eq!(follow(&genesis, join(&ward, &theirs, &genesis)), Err(foreign));
    let with_both = follow(&with_lab, join(&ward, &theirs, &with_lab)).unwrap();
    assert_eq!(ControlPage::from_bytes(&with_both.to_bytes()), Ok(with_both.clone()));
    let only = "only the session's creator can allow others to invite";
    assert_eq!(follow(&with_lab, join(&ward, &by_lab(Role::Invite, 2), &with_lab)), Err(only));
    let only = "only the session's creator can remove members";
    assert_eq!(follow(&with_both, revoke(&lab, ward.key())), Err(only));
    let withdrawn = follow(&with_lab, revoke(&lab, theirs.key())).unwrap();
    assert_eq!(follow(&withdrawn, join(&ward, &theirs, &withdrawn)), Err("the invitation was revoked"));
    let without_lab = follow(&with_lab, revoke(&creator, lab.key())).unwrap();
    assert_eq!(follow(&without_lab, join(&ward, &theirs, &without_lab)), Err(foreign));
}
