//! Staleness functions, which down-weight updates that were trained from older parameters.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::method::MethodNumberError;
use crate::method::numbers::need;

/// The weight of an update by how many aggregations it is behind.
#[derive(Clone, Copy, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Staleness {
    /// (1 + tau)^-a.
    Polynomial {
        /// The exponent.
        a: f64,
    },
    /// 1 up to b, then 1 / (a (tau - b) + 1).
    Hinge {
        /// How fast it falls.
        a: f64,
        /// The staleness up to which there is no penalty.
        b: f64,
    },
    /// Always 1.
    Constant,
}

impl Staleness {
    /// The weight of an update that is `tau` aggregations behind.
    pub fn weight(self, tau: u64) -> f64 {
        let tau = tau as f64;
        match self {
            Staleness::Polynomial { a } => 1.0 / power(1.0 + tau, a),
            Staleness::Hinge { b, .. } if tau <= b => 1.0,
            Staleness::Hinge { a, b } => 1.0 / (a * (tau - b) + 1.0),
            Staleness::Constant => 1.0,
        }
    }

    /// Checks that the parameters give valid weights.
    pub(crate) fn check(self) -> Result<(), MethodNumberError> {
        let sound = |number: f64| (0.0..=Staleness::MOST).contains(&number);
        match self {
            Staleness::Polynomial { a } => need(sound(a), "staleness.a", a, "0 to 1000"),
            Staleness::Hinge { a, b } => {
                need(sound(a), "staleness.a", a, "0 to 1000")?;
                need(sound(b), "staleness.b", b, "0 to 1000")
            }
            Staleness::Constant => Ok(()),
        }
    }

    const MOST: f64 = 1000.0;
}

/// `base` to a non-negative power, computed with multiplications and square roots, which are identical
/// on all machines.
fn power(base: f64, exponent: f64) -> f64 {
    let mut power = 1.0;
    let mut whole = exponent.floor() as u64;
    let mut square = base;
    while whole > 0 {
        if whole % 2 == 1 {
            power *= square;
        }
        square *= square;
        whole /= 2;
    }
    let (mut rest, mut root) = (exponent.fract(), base);
    while rest > 0.0 {
        (rest, root) = (rest * 2.0, root.sqrt());
        if rest >= 1.0 {
            (rest, power) = (rest - 1.0, power * root);
        }
    }
    power
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The weights of Li et al. 2024, for alpha .9 and five clients.
    #[test]
    fn updates_weigh_less_the_later_they_are() {
        let root = Staleness::Polynomial { a: 0.5 };
        let expected = [(0, 0.18), (1, 0.127279221), (2, 0.103923048), (3, 0.09), (10, 0.054272042)];
        for (tau, rate) in expected {
            assert!((0.9 / 5.0 * root.weight(tau) - rate).abs() < 1e-9, "{tau}");
        }
        let hinge = Staleness::Hinge { a: 10.0, b: 4.0 };
        assert_eq!([0, 4, 10].map(|tau| hinge.weight(tau)), [1.0, 1.0, 1.0 / 61.0]);
        assert_eq!(Staleness::Constant.weight(99), 1.0);
    }

    #[test]
    fn powers_are_those_of_the_mathematical_library() {
        for exponent in [0.0_f64, 0.1, 0.3, 0.5, 0.75, 1.0, 1.7, 2.0, 9.99] {
            for base in [1.0_f64, 2.0, 3.0, 11.0, 4097.0] {
                let expected = base.powf(exponent);
                assert!((power(base, exponent) / expected - 1.0).abs() < 1e-14, "{base}^{exponent}");
            }
        }
    }
}
