use super::*;

/// Its Rice parameter is 2.
const CODEC: Codec = Codec::Ternary(Ternary { bytes: 384 });

fn squares(values: impl Iterator<Item = f32>) -> f64 {
    values.map(|value| f64::from(value).powi(2)).sum()
}

fn left_out(codec: Codec, values: &[f32]) -> f64 {
    let sent = decode(codec, &encode(codec, values), values.len());
    squares(values.iter().zip(sent).map(|(value, sent)| value - sent))
}

#[test]
fn golden_bytes() {
    // The mean 2 is 0x4000. Gap 1, positive: 1 10 0; gap 6, negative: 01 01 1. Keeping 0.1 as well would
    // increase the error.
    let bytes = [0, 0x40, 0b1010_0011, 0b1, 0];
    assert_eq!(encode(CODEC, &[0.0, 2.5, 0.1, 0.0, 0.0, 0.0, 0.0, 0.0, -1.5]), bytes);
    assert_eq!(decode(CODEC, &bytes, 9), [0.0, 2.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, -2.0]);
    assert_eq!(CODEC.check(&bytes, 8), Err(CodecError::Places { chunk: 0 }));
    assert_eq!(CODEC.check(&[0, 0xc0, 0, 0, 0], 9), Err(CodecError::Scale { block: 0 }));
    assert_eq!(encode(CODEC, &[0.0; 9]), [0; 5]);
}

/// A share p of signs has H(p) + p bits a value: 342 bytes for 1/8, 119 for 1/32. The normal distribution's tails of that weight
/// have mean magnitudes m of 1.968 and 2.509, and p m^2 of the variance is sent.
#[test]
fn normal_values_are_sent_within_3_percent_of_what_their_entropy_allows() {
    let values = standard_normal(64 * 4096, 1);
    for (bytes, ideal) in [(342, 0.484), (119, 0.197)] {
        let sent =
            1.0 - left_out(Codec::Ternary(Ternary { bytes }), &values) / squares(values.iter().copied());
        assert!((0.97..1.0).contains(&(sent / ideal)), "{bytes}: {sent}");
    }
}

proptest! {
    #[test]
    fn a_value_alone_is_sent_wherever_it_stands(bytes in 16u16..=768, before in 0usize..9000) {
        let values = [vec![0.0; before], vec![-3.0]].concat();
        prop_assert_eq!(left_out(Codec::Ternary(Ternary { bytes }), &values), 0.0);
    }

    #[test]
    fn it_is_a_contraction(bytes in 16u16..=768, values in prop::collection::vec(finite(), 0..700)) {
        let codec = Codec::Ternary(Ternary { bytes });
        prop_assert!(left_out(codec, &values) <= squares(values.iter().copied()));
    }
}
