//! No sequence of well-signed items makes the transition panic, in any kind of session.
//!
//! The generator holds every key. It makes items that are nearly valid in the current state, with extreme numbers mixed
//! in, and follows each block that is accepted.

mod items;

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::agreed::block::{Block, Certificate, CertifiedBlock, Item};
use crate::agreed::charter::Charter;
use crate::agreed::committee::{Committee, QuorumRule};
use crate::agreed::manifest::{
    Admission, Column, Data, DataFile, EXTENSIBLE_RULES, Gaps, Kind, Label, Manifest, Pacing, Rows,
    STRICT_RULES, Scale, Schema, SiteSettings, TABLE_RULES, Target, Weight,
};
use crate::agreed::membership::ControlPage;
use crate::agreed::transition::{CandidateJob, Computed, Parent, compose, follow, item_order, name_result};
use crate::basics::identity::{Hash, Signer};
use crate::basics::time::Span;
use crate::basics::wire;
use crate::method::codec::Codec;
use crate::method::fedhyper::Follows;
use crate::method::{Clip, Combine, Method, MethodName};
use crate::model::{GptShape, Model};
use crate::session::message::Message;
use items::Generator;

const BLOCKS: usize = 120;

/// A small session of this method. The committee, the admission, the data and the pacing vary with the seed.
fn manifest(name: MethodName, seed: u8, signers: &[Signer]) -> Manifest {
    let mut preset = Manifest::preset("gpt:tiny").unwrap();
    preset.model = Model::Gpt(GptShape { layers: 2, heads: 1, width: 2, context: 4, vocabulary: 256 });
    if let Method::StreamingDiLoCo(method) = &mut preset.method {
        method.fragments = 2;
    }
    let mut preset = preset.with_method(name);
    if let Method::OneByte(method) = &mut preset.method {
        method.batch_steps = 2;
    }
    let creator = signers[0].key();
    let is_federated = name == MethodName::FedCompass;
    let committee = match seed % 3 {
        1 if !is_federated => Committee::Elected { creator },
        2 if !is_federated => Committee::Named {
            keys: signers[..4].iter().map(Signer::key).collect(),
            quorum: QuorumRule::TwoThirds,
        },
        _ => Committee::SoleVoter { key: creator },
    };
    let files = vec![DataFile { name: "text".into(), root: Hash::default(), length: 1 }];
    let data = match is_federated || seed.is_multiple_of(2) {
        true => Data::Private { max_tokens_per_slot: 1 << 60 },
        false => Data::Public { files, samples_per_epoch: 1000 },
    };
    let mut manifest = Manifest { name: "random blocks".into(), ..preset.manifest(committee, data) };
    if seed % 4 < 2 {
        manifest.admission = Admission::Invitation { issuer: creator };
    }
    if seed.is_multiple_of(4) {
        manifest.rules = if seed == 0 { STRICT_RULES } else { EXTENSIBLE_RULES };
    }
    if name == MethodName::StreamingDiLoCo && seed % 4 == 1 {
        manifest.pacing = Pacing::DECOUPLED;
    }
    manifest
}

/// Follows random blocks, and returns the wire tags of the items that were accepted.
fn accepted_items(manifest: Manifest, seed: u8, signers: &[Signer]) -> BTreeSet<u8> {
    let charter = Arc::new(Charter::new(manifest).unwrap());
    let mut generator = Generator::new(&charter, signers, seed);
    let mut accepted = BTreeSet::new();
    for _ in 0..BLOCKS {
        let mut items = generator.items();
        if !generator.one_in(16) {
            items.sort_by_key(item_order);
        }
        let (state, head) = (generator.state.clone(), generator.head);
        let mut block =
            Block { height: state.control.height + 1, generation: 0, parent: head, items, digest: head };
        if !survives_the_wire(&block) {
            continue;
        }
        let Ok(plan) = compose(&charter, Parent { state: &state, hash: head }, &mut block.items) else {
            continue;
        };
        block.generation = plan.control.generation;
        let job = CandidateJob::new(0, charter.clone(), state.clone(), plan.clone());
        let computed = job.compute(&mut |root| generator.blob(root));
        match &computed {
            Ok(computed) => name_result(&mut block.items, computed.roots()),
            // No voter proposes a block without its result.
            Err(_) if charter.manifest.combine.encoding().is_some() => continue,
            Err(_) => {}
        }
        assert_eq!(*follow(&charter, &state.control, head, &block).unwrap().control, *plan.control);
        assert_eq!(ControlPage::from_bytes(&plan.control.to_bytes()).as_ref(), Ok(&*plan.control));
        if let Ok(Computed { state, .. }) = computed {
            accepted.extend(block.items.iter().map(|item: &Item| wire::encode(item)[0]));
            (generator.state, generator.head) = (state, block.hash());
        }
    }
    accepted
}

fn survives_the_wire(block: &Block) -> bool {
    let certificate = Certificate { attempt: 0, precommits: Vec::new() };
    Message::from_bytes(&Message::Block(CertifiedBlock { block: block.clone(), certificate }).to_bytes())
        .is_ok()
}

fn signers() -> Vec<Signer> {
    let mut signers: Vec<Signer> = (1..=5).map(|seed| Signer::from_seed([seed; 32])).collect();
    signers.sort_by_key(Signer::key);
    signers
}

#[test]
fn no_well_signed_block_panics_with_any_method() {
    let (signers, mut accepted) = (signers(), BTreeSet::new());
    for name in MethodName::ALL {
        for seed in 0..5 {
            println!("{name:?}, seed {seed}");
            let items = accepted_items(manifest(name, seed, &signers), seed, &signers);
            // Tag 0 is `Close`, and tag 8 is `Arrive`.
            assert_eq!(items.contains(&8), name == MethodName::FedCompass, "{items:?}");
            assert_eq!(items.contains(&0), name != MethodName::FedCompass, "{items:?}");
            accepted.extend(items);
        }
    }
    assert!(
        (0..=10).all(|tag| accepted.contains(&tag)),
        "some kind of item was never accepted: {accepted:?}"
    );
}

#[test]
fn no_well_signed_block_panics_with_secure_aggregation() {
    let signers = signers();
    for rules in [TABLE_RULES, STRICT_RULES, EXTENSIBLE_RULES] {
        let mut accepted = BTreeSet::new();
        for seed in (0..12).step_by(2) {
            println!("rules {rules}, seed {seed}");
            let mut manifest =
                Manifest { rules, max_contributors: 10, ..manifest(MethodName::FedAvg, seed, &signers) };
            let Method::StreamingDiLoCo(method) = &mut manifest.method else { unreachable!() };
            method.codec = Codec::Masked;
            accepted.extend(accepted_items(manifest, seed, &signers));
        }
        // The tags of `Gather`, `Unmask` and `Roster`.
        assert_eq!([11, 12, 13].map(|tag| accepted.contains(&tag)), [true, true, rules >= STRICT_RULES]);
    }
}

#[test]
fn no_well_signed_block_panics_with_tables_or_any_way_of_combining() {
    let signers = signers();
    let scale = Scale { middle: 0.0, spread: 1.0 };
    let schema = Schema {
        label: Label { name: "y".into(), holds: Target::Value(scale) },
        gaps: Gaps::Refused,
        columns: vec![Column { name: "x".into(), holds: Kind::Number(scale) }],
        balanced: false,
    };
    let rows = Rows::Sites(SiteSettings { weight: Weight::Rows { at_most: u32::MAX }, start_with: 2 });
    let table = |name| Manifest {
        model: Model::named("linear:1-1").unwrap(),
        data: Data::Table { schema: schema.clone(), rows: rows.clone() },
        rules: TABLE_RULES,
        ..manifest(name, 2, &signers)
    };
    let fedavg = table(MethodName::FedAvg);
    let mut masked = Manifest { rules: STRICT_RULES, max_contributors: 10, ..fedavg.clone() };
    masked.method.set_codec(Codec::Masked);
    let pacing = Pacing::Proportional { slot_time: Span::seconds(86_400), minimum: 1, maximum: 1 << 20 };
    let fedhyper = Combine::FedHyper(Follows::Global);
    let combined =
        [Combine::Median, Combine::TrimmedMean { trim: 0.49 }, Combine::RadialDirectional, fedhyper];
    let manifests = combined.map(|combine| Manifest { combine, ..fedavg.clone() }).into_iter().chain([
        Manifest { pacing, clip: Some(Clip { factor: 2.0 }), ..fedavg.clone() },
        Manifest { combine: fedhyper, ..table(MethodName::FedCompass) },
        masked,
        Manifest {
            combine: "encoded-mean".parse().unwrap(),
            rules: STRICT_RULES,
            clip: Some(Clip { factor: 2.0 }),
            ..fedavg.clone()
        },
    ]);
    for (seed, manifest) in (0..).zip(manifests) {
        println!("seed {seed}");
        let items = accepted_items(manifest, seed, &signers);
        assert!(items.contains(&0) || items.contains(&8), "{items:?}");
    }
}
