//! Tests of rules 7: its encoding, its extensions, and how a manifest gets it.

use super::*;
use crate::basics::wire::extensions;

fn newest() -> Manifest {
    sample().with_current_rules()
}

fn extended() -> Manifest {
    Manifest { cooldown: Some(0.9), ..newest() }
}

/// The canonical bytes of `sample`, whose ID is pinned, under rules 7 with this list.
fn with_list(list: &[u8]) -> Vec<u8> {
    let (old, name) = (sample().canonical_bytes(), b"\x10tiny shakespeare");
    assert_eq!(old[..=name.len()], [&name[..], &[4]].concat());
    [&name[..], &[7], list, &old[name.len() + 1..]].concat()
}

fn table(rules: u32) -> Manifest {
    let scale = Scale { middle: 0.0, spread: 1.0 };
    let schema = Schema {
        label: Label { name: "y".into(), holds: Target::Value(scale) },
        gaps: Gaps::Refused,
        columns: vec![Column { name: "x".into(), holds: Kind::Number(scale) }],
        balanced: false,
    };
    let data =
        Data::Table { schema, rows: Rows::Sites(SiteSettings { weight: Weight::Equal, start_with: 1 }) };
    let preset = Manifest::preset_of_rows(Model::named("linear:1-1").unwrap());
    Manifest { name: "table".into(), rules, ..preset.manifest(other().committee, data) }
}

fn open(rules: u32) -> Manifest {
    Manifest { rules, clip: Some(Clip { factor: 2.0 }), combine: Combine::Mean, ..sample() }
}

#[test]
fn the_encoding_of_rules_7_is_pinned() {
    extensions::assert_well_declared::<fields::Extensions>();
    assert_eq!(newest().canonical_bytes(), with_list(&[0]));
    // One entry: its name, version 0.2.0, and five bytes for Some(0.9).
    assert_eq!(
        extended().canonical_bytes(),
        with_list(b"\x01\x08cooldown\x00\x02\x00\x05\x01\x66\x66\x66\x3f")
    );
    for (manifest, header) in [(sample(), b"DLMF\x02"), (newest(), b"DLMF\x03")] {
        assert!(SignedManifest::seal(manifest, &creator()).unwrap().to_bytes().starts_with(header));
    }
    let control = |manifest| Charter::new(manifest).unwrap().genesis_control().to_bytes();
    assert_eq!(control(newest()), [control(sample()), vec![2, 0]].concat());
}

#[test]
fn an_extension_is_signed_and_written() {
    let manifest = Manifest { origin: created().origin.with_files(Some(tokenizer()), None), ..extended() };
    for manifest in [newest(), extended(), manifest] {
        let bytes = SignedManifest::seal(manifest.clone(), &creator()).unwrap().to_bytes();
        assert_eq!(SignedManifest::open(&bytes, manifest.id()).unwrap().manifest(), &manifest);
        assert_eq!(Manifest::from_toml(&manifest.to_toml().unwrap()).unwrap(), manifest);
    }
    let plain = newest().to_toml().unwrap();
    assert_eq!(
        extended().to_toml().unwrap(),
        format!("{plain}\n[extensions.cooldown]\nneeds = \"0.2.0\"\nvalue = 0.9\n")
    );
    assert_eq!(Manifest::from_toml(&format!("extensions.cooldown.value = 0.9\n{plain}")), Ok(extended()));
    let older = Manifest { rules: STRICT_RULES, ..extended() }.check().unwrap_err();
    assert_eq!(older.to_string(), "manifest: rules is 6, but it must be 7 with extensions");
}

/// The extension may announce something that this release cannot even parse, such as another kind of model.
#[test]
fn an_unknown_extension_names_its_version_whatever_follows() {
    let expected = "manifest: it needs Driftless 7.1.2 or later for the extension \"moe\"";
    let bytes =
        [&b"DLMF\x03"[..], &[0; 32], b"\x01a\x07\x01\x03moe\x07\x01\x02\x01\x01", &[200; 99]].concat();
    let text = "model = 'moe:tiny'\nexperts = 8\nextensions.moe = { needs = '7.1.2', value = true }";
    for error in [SignedManifest::from_bytes(&bytes).unwrap_err(), Manifest::from_toml(text).unwrap_err()] {
        assert!(error.to_string().starts_with(expected), "{error}");
    }
    let misspelled = format!("extensions.coldown.value = 0.9\n{}", newest().to_toml().unwrap());
    let error = Manifest::from_toml(&misspelled).unwrap_err().to_string();
    assert!(error.contains("did you mean `cooldown`?"), "{error}");
}

#[test]
fn no_flipped_byte_of_an_extended_manifest_is_accepted() {
    let bytes = SignedManifest::seal(extended(), &creator()).unwrap().to_bytes();
    for (index, mask) in (0..bytes.len()).flat_map(|index| [0x01, 0x04, 0xff].map(|mask| (index, mask))) {
        let mut damaged = bytes.clone();
        damaged[index] ^= mask;
        assert!(SignedManifest::from_bytes(&damaged).is_err(), "byte {index}");
    }
}

#[test]
fn rules_7_do_what_rules_6_do() {
    let none = Features::default();
    let site_weight = Some(crate::agreed::manifest::Weight::Equal);
    assert_eq!([open(RULES).features(), other().features()], [none; 2]);
    assert_eq!(table(TABLE_RULES).features(), Features { site_weight, ..none });
    assert_eq!(
        Manifest { rules: TABLE_RULES, ..other() }.features(),
        Features { closed: true, revocations: true, ..none }
    );
    let strict = Features { revocation_by_issuer: true, declarations: true, ..none };
    let of_table = Features {
        normalized_cells: true,
        validation: true,
        early_stopping: true,
        record_privacy: true,
        site_weight,
        ..strict
    };
    let of_open = Features { chunk_clipping: true, spot_checks: true, token_datasets: true, ..strict };
    for (manifest, expected) in [(table(STRICT_RULES), of_table), (open(STRICT_RULES), of_open)] {
        assert_eq!(manifest.features(), expected);
        let charter = Charter::new(manifest.with_current_rules()).unwrap();
        assert_eq!(charter.features, Features { extensions: true, ..expected });
    }
}

#[test]
fn the_current_rules_keep_the_reading_of_a_table() {
    for (rules, is_old) in [(TABLE_RULES, true), (STRICT_RULES, false), (EXTENSIBLE_RULES, false)] {
        let raised = table(rules).with_current_rules();
        assert_eq!((raised.rules, raised.old_table_reading), (7, is_old));
        assert_eq!(raised.features().normalized_cells, !is_old);
        assert_eq!(raised.clone().with_current_rules(), raised);
        raised.check().unwrap();
    }
    assert!(Manifest { old_table_reading: true, ..newest() }.check().is_err());
}

#[test]
fn a_manifest_is_refused_under_rules_that_lack_its_features() {
    let encoded = Manifest { combine: "encoded-mean".parse().unwrap(), ..sample() };
    let mut patient = sample();
    let Method::TernLoCo(method) =
        Manifest::preset("gpt:tiny").unwrap().with_method(MethodName::TernLoCo).method
    else {
        unreachable!()
    };
    patient.method = Method::TernLoCo(crate::method::TernLoCo { overrun: 9, ..method });
    for (manifest, rules, reason) in [
        (patient, 6, "7 with an overrun above 8"),
        (sample(), 8, "4 to 7"),
        (encoded, 5, "6 or higher with an encoded mean"),
        (table(TABLE_RULES), 4, "5 or higher with a table schema"),
    ] {
        let error = Manifest { rules, ..manifest }.check().unwrap_err().to_string();
        assert!(
            error.starts_with(&format!("manifest: rules is {rules}, but it must be {reason}")),
            "{error}"
        );
    }
}
