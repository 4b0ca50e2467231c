use driftless_protocol::method::{Clip, MethodName};

use super::lies::norm;
use super::*;
use crate::engine::{CostModel, LossCurve};

/// Updates of the last fragment, after three honest peers have sent multiples 1, 3 and 2 of one direction.
struct Slot {
    charter: Charter,
    updates: Updates,
    coder: Coder,
    direction: Vec<f32>,
}

impl Slot {
    fn new(codec: Codec, clip: Option<f32>) -> Slot {
        let mut setup = Setup::small(1, 4);
        (setup.method().codec, setup.method().feedback) = (codec, Some(1.0));
        setup.manifest.rules = setup.manifest.needed_rules();
        setup.manifest.clip = clip.map(|factor| Clip { factor });
        setup.peers[3].lie = Some(Lie::Values(ValueLie::Zeros));
        let charter = Charter::new(setup.sealed_manifest()).unwrap();
        let coder = Coder { codec, values: charter.lengths[1] };
        let direction = (0..coder.values).map(|at| ((at % 7) as f32 - 3.0) / 100.0).collect();
        let mut slot = Slot { charter, updates: Updates::new(&setup).unwrap(), coder, direction };
        for (peer, multiple) in [1.0, 3.0, 2.0].into_iter().enumerate() {
            slot.send(peer, multiple, None);
        }
        slot
    }

    /// What arrives if a peer's own update is this multiple of the direction.
    fn send(&mut self, peer: usize, multiple: f32, lie: Option<ValueLie>) -> Vec<f32> {
        let values: Vec<f32> = self.direction.iter().map(|value| multiple * value).collect();
        let bytes = self.coder.encode(&values, &mut Random::new(1, "test")).unwrap();
        let genesis = self.charter.genesis_state();
        let update = Update { peer, fragment: 1, outer: genesis.outer(1), bytes };
        self.coder.decode(&self.updates.alter(&self.charter, update, lie.map(Lie::Values)).unwrap()).unwrap()
    }

    fn lie(&mut self, lie: ValueLie) -> Vec<f32> {
        self.send(3, 0.5, Some(lie))
    }

    /// The norm of these values and their cosine with the direction, in which the honest median has norm 2.
    fn measure(&self, values: &[f32]) -> (f32, f32) {
        let product: f32 = values.iter().zip(&self.direction).map(|(a, b)| a * b).sum();
        (norm(values) / norm(&self.direction), product / norm(values) / norm(&self.direction))
    }
}

fn is_near(found: f32, expected: f32) -> bool {
    (found - expected).abs() <= 0.01 * expected.abs()
}

#[test]
fn each_lie_has_the_values_that_its_name_says() {
    let mut slot = Slot::new(Codec::F32, None);
    assert!(slot.lie(ValueLie::Zeros).iter().all(|value| *value == 0.0));
    let newest: Vec<f32> = slot.direction.iter().map(|value| 2.0 * value).collect();
    assert_eq!(slot.lie(ValueLie::Copies), newest);
    let [flipped, noise, spikes] =
        [ValueLie::Flipped, ValueLie::Noise, ValueLie::Spikes].map(|lie| slot.lie(lie));
    assert!([&flipped, &noise, &spikes].iter().all(|values| is_near(slot.measure(values).0, 4.0)));
    assert!(is_near(slot.measure(&flipped).1, -1.0));
    assert!(slot.measure(&noise).1.abs() < 0.15);
    // The model is 4 wide, and the last layer's gains start at 1, which no other parameter near them does.
    let outer = slot.charter.genesis_state().outer(1).to_vec();
    let hit: Vec<usize> = (0..spikes.len()).filter(|at| spikes[*at] != 0.0).collect();
    assert_eq!((hit.len(), outer.iter().rposition(|value| *value == 1.0)), (4, hit.last().copied()));
    assert!(hit.iter().all(|at| outer[*at] == 1.0 && spikes[*at] > 0.0), "the outer step subtracts them");
}

#[test]
fn only_the_adaptive_liar_stays_within_the_clip() {
    for codec in ["f32", "e3m0", "ternary-336", "top-64/4096-stat2"] {
        let mut slot = Slot::new(codec.parse().unwrap(), Some(3.0));
        let median = slot.send(2, 2.0, None);
        let (flipped, adaptive) = (slot.lie(ValueLie::Flipped), slot.lie(ValueLie::Adaptive));
        assert!(norm(&flipped) > 3.0 * norm(&median), "{codec}");
        assert!((2.4..3.0).contains(&(norm(&adaptive) / norm(&median))), "{codec}");
        assert!(largest(&adaptive) <= 3.0 * largest(&median), "{codec}");
        assert!(slot.measure(&adaptive).1 < -0.5 * slot.measure(&median).1, "{codec}");
    }
}

#[test]
fn equal_updates_of_a_cost_model_become_distinct_and_the_first_stays_as_it_is() {
    for method in [MethodName::TernLoCoThin, MethodName::SparseLoCo, MethodName::MuLoCo, MethodName::Co2] {
        let mut setup = Setup::small(1, 1);
        setup.set_method(method);
        let losses = LossCurve::new(&[(0, 1)]).unwrap();
        setup.peers[0].engine = EngineKind::Cost(CostModel { parameters: 1_000_000, losses });
        let charter = Charter::new(setup.sealed_manifest()).unwrap();
        let coder = Coder { codec: charter.manifest.method.codec().unwrap(), values: charter.lengths[0] };
        let zeros = coder.encode(&vec![0.0; coder.values], &mut Random::new(1, "test")).unwrap();
        let mut updates = Updates::new(&setup).unwrap();
        let send = |peer| {
            let update = Update { peer, fragment: 0, outer: &Array::default(), bytes: zeros.clone() };
            updates.alter(&charter, update, None).unwrap()
        };
        let sent: Vec<Vec<u8>> = (0..100).map(send).collect();
        assert_eq!((&sent[0], sent.iter().collect::<BTreeSet<_>>().len()), (&zeros, 100), "{method}");
    }
}

#[test]
fn a_method_without_values_refuses_these_lies() {
    let mut setup = Setup::small(1, 2);
    setup.set_method(MethodName::Spsa);
    setup.peers[1].lie = Some(Lie::Values(ValueLie::Noise));
    assert!(Updates::new(&setup).unwrap_err().0.contains("invents"));
}
