//! Tests of sessions that resume from another session's state.

use super::*;
use crate::agreed::state::Page;

/// A manifest without a parent keeps the encoding of the first release.
#[test]
fn an_origin_without_a_parent_is_encoded_as_an_optional_list_of_pages() {
    let pages = vec![Hash::of(b"page 0"), Hash::of(b"page 1")];
    assert_eq!(wire::encode(&Origin::Seed), wire::encode(&None::<Vec<Hash>>));
    assert_eq!(wire::encode(&Origin::Imported(pages.clone())), wire::encode(&Some(pages)));
}

/// Joiners fetch these files, and the rules number tells older releases that they lack support.
#[test]
fn what_came_with_a_model_comes_with_its_session_and_its_successor() {
    let companions = DataFile { name: "settings.json".into(), length: 70, root: Hash::of(b"settings") };
    for origin in [Origin::Imported(vec![Hash::of(b"page")]), created().origin] {
        let with = origin.clone().with_files(Some(companions.clone()), None);
        assert_eq!((with.pages(), with.parent()), (origin.pages(), origin.parent()));
        let manifest = Manifest { origin: with, rules: TABLE_RULES, ..created() };
        assert!(Manifest { rules: RULES, ..manifest.clone() }.check().is_err());
        assert_eq!(Manifest::from_toml(&manifest.to_toml().unwrap()).unwrap(), manifest);
        let charter = Charter::new(manifest).unwrap();
        assert!(charter.beginnings().contains(&companions));
        assert_eq!(origin.clone().with_files(None, None), origin);
    }
}

/// The model is fetched like a tokenizer, and the state is made of adapters alone.
#[test]
fn adapters_need_their_model_and_nothing_else_has_one() {
    let base = DataFile { name: "model.safetensors".into(), length: 1 << 20, root: Hash::of(b"weights") };
    let language = sample().model.language().unwrap();
    let adapters = Some(crate::model::Adapters { rank: 4, alpha: 8 });
    let model = Model::Language(crate::model::LanguageShape { adapters, ..language });
    let origin = Origin::Seed.with_files(None, Some(base.clone()));
    let whole = Manifest { model: Model::Language(language), rules: TABLE_RULES, ..sample() };
    let adapted = Manifest { model, origin: origin.clone(), ..whole.clone() };
    adapted.check().unwrap();
    assert_eq!(Manifest::from_toml(&adapted.to_toml().unwrap()).unwrap(), adapted);
    assert_eq!(Charter::new(adapted.clone()).unwrap().beginnings().last(), Some(&base));
    assert!(Manifest { origin: Origin::Seed, ..adapted }.check().is_err());
    assert!(Manifest { origin, ..whole }.check().is_err());
}

#[test]
fn position_and_tokens_are_inherited_from_a_parent_and_the_rest_starts_afresh() {
    let charter = Charter::new(created()).unwrap();
    let control = charter.genesis_control();
    let begun = Charter::new(sample()).unwrap().genesis_control();
    assert_eq!(control.counted_tokens, 67_890);
    let granted: u64 = control.members.iter().map(|member| member.leased()).sum();
    assert_eq!(control.pool.next, 12_345 + granted);
    let first = control.members.iter().flat_map(|member| &member.leases).map(|lease| lease.start).min();
    assert_eq!(first, Some(12_345));
    assert_eq!((control.height, control.generation, &control.closed), (0, 0, &begun.closed));
    assert_eq!((&control.seats, &control.draws), (&begun.seats, &begun.draws));
}

#[test]
fn the_pages_of_a_parent_become_the_genesis_arrays_bit_for_bit() {
    let state = Charter::new(sample()).unwrap().genesis_state();
    let charter = Charter::new(created()).unwrap();
    let mut pages = state.pages();
    let read = |root: Hash, values: usize| Page::from_bytes(root, pages.next().unwrap().bytes(), values);
    let genesis = charter.genesis_of_pages(charter.manifest.origin.pages(), read).unwrap();
    assert_eq!(genesis.arrays, state.arrays);
    assert_ne!(genesis.digest(), parent().digest, "another control page");
    let sizes: Vec<(Hash, usize)> = charter.origin_pages().collect();
    assert!(sizes.iter().copied().eq(state.pages().map(|page| (page.hash(), page.values().len()))));
    let other = Charter::new(sample()).unwrap();
    assert_eq!(other.origin_pages().count(), 0);
}

/// The parent's gradient estimates are part of its digest, but are not inherited.
#[test]
fn an_ef21_parents_arrays_are_inherited_and_its_estimates_are_not() {
    let terms = |origin| {
        let preset = Manifest::preset("gpt:tiny").unwrap().with_method(MethodName::Ef21);
        Manifest { origin, method: preset.method, combine: Combine::Mean, ..sample() }
    };
    let mut state = Charter::new(terms(Origin::Seed)).unwrap().genesis_state();
    let values = state.outer(0).to_vec();
    for member in [1, 2] {
        state.estimates.insert(PeerKey([member; 32]), crate::agreed::state::Array::new(&values));
    }
    let mut control = (*state.control).clone();
    control.height = 9;
    state.control = control.into();
    let parent = Parent::of(Hash::of(b"parent"), &state, [3; 32]);
    let charter = Charter::new(terms(Origin::Session(parent.clone()))).unwrap();
    let mut pages = state.pages();
    let read = |root: Hash, values: usize| Page::from_bytes(root, pages.next().unwrap().bytes(), values);
    let genesis = charter.genesis_of_pages(charter.manifest.origin.pages(), read).unwrap();
    assert_eq!(genesis.arrays, state.arrays);
    assert!(genesis.estimates.is_empty());
    assert_eq!(charter.origin_pages().count(), state.outer(0).pages().len());
    let mut cut = parent;
    cut.pages.pop();
    assert!(Charter::new(terms(Origin::Session(cut))).is_err());
}

#[test]
fn a_parent_that_does_not_add_up_is_refused() {
    let refuse = |field: &str, change: &dyn Fn(&mut Parent)| {
        refused(field, |m| {
            let mut parent = parent();
            change(&mut parent);
            m.origin = Origin::Session(parent);
        });
    };
    refuse("origin.session.digest", &|parent| parent.digest = Hash::of(b"another"));
    refuse("origin.session.digest", &|parent| parent.control = Hash::of(b"another"));
    refuse("origin.session.digest", &|parent| parent.pages[1] = Hash::of(b"another"));
    refuse("origin.session.pages", &|parent| parent.pages.truncate(1));
    refuse("origin.session.pages", &|parent| parent.pages.clear());
    refuse("origin.session.height", &|parent| parent.height = 0);
    refuse("origin.session.position", &|parent| parent.position = u64::MAX);
    refuse("origin.session.tokens", &|parent| parent.tokens = u64::MAX);
    refuse("stop_at", &|parent| parent.tokens = sample().stop_at.unwrap());
    let twice = Manifest { origin: Origin::Session(Parent { nonce: [4; 32], ..parent() }), ..created() };
    assert_ne!(twice.id(), created().id(), "two foundings on one state are two sessions");
}
