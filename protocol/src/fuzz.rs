//! The bodies of this crate's fuzz targets (see `fuzz/`). Each panics if a parser breaks its contract on the given bytes.
//!
//! They live here so that every test run compiles and exercises them.

use std::sync::LazyLock;

use crate::agreed::committee::Committee;
use crate::agreed::invitation::Invitation;
use crate::agreed::manifest::{Data, Manifest, SignedManifest};
use crate::agreed::membership::ControlPage;
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::{quantity, wire};
use crate::method::codec::Codec;
use crate::session::message::Message;

/// Messages, replies and the control page of a snapshot have exactly one encoding.
pub fn messages(data: &[u8]) {
    for message in [Message::from_bytes(data), Message::from_reply_bytes(data)].into_iter().flatten() {
        assert_eq!(message.to_bytes(), data);
    }
    if let Ok(page) = ControlPage::from_bytes(data) {
        // The bytes are compared, since a page with a NaN does not equal itself.
        let bytes = page.to_bytes();
        assert_eq!(ControlPage::from_bytes(&bytes).map(|page| page.to_bytes()), Ok(bytes));
    }
}

/// An invitation that can be written is read back as itself.
pub fn invitations(data: &[u8]) {
    let (session, seats) = (Hash([1; 32]), vec![PeerKey([2; 32])]);
    let addresses = vec!["/ip4/192.0.2.1/tcp/4001".into()];
    let valid = Invitation { session, height: 7, block: session, seats, addresses, ticket: None };
    // Random text never passes the checksum, so the content is also mutated below it.
    let contents = [data.to_vec(), patched(&wire::encode(&valid), data)];
    let decoded = contents.iter().flat_map(|bytes| wire::decode("invitation", bytes, Invitation::MAX_TEXT));
    for invitation in decoded.chain(Invitation::from_text(&String::from_utf8_lossy(data))) {
        if let Ok(text) = invitation.to_text() {
            assert_eq!(Invitation::from_text(&text), Ok(invitation));
        }
    }
}

/// Manifests are parsed and checked, in their binary form and as TOML, without a panic.
pub fn manifests(data: &[u8]) {
    static VALID: LazyLock<[(Vec<u8>, String); 3]> = LazyLock::new(|| {
        [("mlp:4-4-2", 4), ("gpt:tiny", 7), ("llama:tiny", 6)].map(|(model, rules)| {
            let committee = Committee::SoleVoter { key: PeerKey([1; 32]) };
            let data = Data::Private { max_tokens_per_slot: 1 << 20 };
            let manifest = Manifest::preset(model).expect("a preset").manifest(committee, data);
            let manifest = Manifest { name: "fuzz".into(), rules, ..manifest };
            (wire::encode(&manifest), manifest.to_toml().expect("a valid manifest"))
        })
    });
    let _ = SignedManifest::from_bytes(data);
    let (binary, toml) = &VALID[data.len() % VALID.len()];
    for bytes in [data.to_vec(), patched(binary, data)] {
        if let Ok(manifest) = wire::decode::<Manifest>("manifest", &bytes, Manifest::MAX_BYTES) {
            let _ = manifest.to_toml();
        }
    }
    for bytes in [data.to_vec(), patched(toml.as_bytes(), data)] {
        if let Ok(manifest) = Manifest::from_toml(&String::from_utf8_lossy(&bytes)) {
            let bytes = wire::encode(&manifest);
            assert_eq!(wire::decode("manifest", &bytes, 8 * Manifest::MAX_BYTES), Ok(manifest));
        }
    }
}

/// Whatever a codec accepts decodes to finite values. The first bytes choose the codec and the number of values.
pub fn codecs(data: &[u8]) {
    let _ = String::from_utf8_lossy(data).parse::<Codec>();
    let [kind, a, b, low, high, rest @ ..] = data else { return };
    let (keep, of) = (1 + u32::from(*a), 2 + 16 * u32::from(*b));
    let name = match kind % 12 {
        0 => format!("int{}", 2 + a % 7),
        1 => format!("rand-{keep}/{of}"),
        2 => format!("ternary-{}", u32::from(*a) + u32::from(*b)),
        top @ 3..=6 => {
            format!("top-{keep}/{of}{}", ["", "-whole", "-stat2", "-whole-stat2"][usize::from(top - 3)])
        }
        plain => ["f32", "e3m0", "stat2", "sign", "masked"][usize::from(plain - 7)].into(),
    };
    let Ok(codec) = name.parse::<Codec>() else { return };
    // Most inputs are short, since long ones take far longer to encode.
    let last = (u16::from_le_bytes([*low, *high]) % 5000) >> (kind / 12 % 12);
    let mut values: Vec<f32> = (0..=last).map(|at| f32::from(at % 13) / 8.0 - 0.7).collect();
    let mut valid = Vec::new();
    codec.encode(&values, 1, &mut valid).expect("the values are finite");
    let raw = rest.iter().copied().chain(std::iter::repeat(0)).take(valid.len()).collect();
    for bytes in [raw, patched(&valid, rest)] {
        if codec.decode_into(&bytes, &mut values).is_ok() {
            assert!(values.iter().all(|value| value.is_finite()), "{codec}");
            codec.decode_add(&bytes, 0.5, &mut values).expect("the same bytes were accepted");
        }
    }
}

/// Sizes, counts, durations and percentages in flags and manifests.
pub fn quantities(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let _ = (quantity::size(&text), quantity::budget(&text), quantity::span(&text));
    assert!(quantity::percent(&text).into_iter().all(|percent| (1..=100).contains(&percent)));
}

/// A valid input in which every three bytes of `edits` overwrite one byte. This reaches deep checks without a corpus.
fn patched(valid: &[u8], edits: &[u8]) -> Vec<u8> {
    let mut bytes = valid.to_vec();
    for [low, high, byte] in edits.as_chunks().0 {
        if let Some(at) = usize::from(u16::from_le_bytes([*low, *high])).checked_rem(valid.len()) {
            bytes[at] = *byte;
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_targets_accept_short_pseudorandom_inputs() {
        for seed in 0..300_u16 {
            let bytes = Hash::of(&seed.to_le_bytes()).0;
            for target in [messages, invitations, manifests, codecs, quantities] {
                target(&bytes[..usize::from(seed % 16)]);
            }
        }
    }

    #[test]
    fn a_control_page_with_a_nan_keeps_its_bytes() {
        let mut bytes = [0; 90];
        for (at, byte) in [
            (5, 1),
            (12, 1),
            (14, 251),
            (15, 1),
            (16, 16),
            (20, 3),
            (21, 7),
            (37, 8),
            (42, 1),
            (46, 5),
            (49, 255),
            (50, 255),
            (51, 4),
            (52, 255),
            (53, 255),
            (73, 2),
            (77, 16),
            (80, 1),
            (81, 8),
        ] {
            bytes[at] = byte;
        }
        assert!(format!("{:?}", ControlPage::from_bytes(&bytes)).contains("expected: NaN"));
        messages(&bytes);
    }
}
