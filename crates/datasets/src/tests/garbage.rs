//! Tests that arbitrary bytes give a table or an error, and never a panic.

use proptest::prelude::*;

use super::*;

fn harmless(folder: &Folder, bytes: &[u8]) {
    if let Ok(described) = folder.describe("file", bytes, &gaps(Gaps::Filled)) {
        let rows = folder.read("file", bytes, &described.schema);
        assert!(rows.is_err() || rows.unwrap().features.iter().all(|value| value.is_finite()));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn garbage_is_refused_or_read(bytes in proptest::collection::vec(any::<u8>(), 1..300), kind in 0..4_u8) {
        let bytes = match kind {
            0 => bytes,
            1 => bytes.iter().map(|byte| b"012389.,;:\n -e/\"ab\t%"[*byte as usize % 20]).collect(),
            2 => [&[0xff, 0xfe], bytes.as_slice()].concat(),
            _ => [&[0x1f, 0x8b, 8], bytes.as_slice()].concat(),
        };
        harmless(&Folder::new(), &bytes);
    }
}

#[test]
fn files_cut_or_changed_do_no_harm() {
    let folder = Folder::new();
    let text = text(";", "\r\n").into_bytes();
    let [xlsx, parquet] =
        [&include_bytes!("data/patients.xlsx")[..], include_bytes!("data/patients.parquet")]
            .map(<[u8]>::to_vec);
    for good in [text, xlsx, parquet] {
        for position in (0..good.len()).step_by(good.len() / 60) {
            harmless(&folder, &good[..position]);
            let mut changed = good.clone();
            changed[position] ^= 0x55;
            harmless(&folder, &changed);
        }
    }
}
