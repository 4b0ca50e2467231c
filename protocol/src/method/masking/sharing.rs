//! Shamir's secret sharing: a threshold number of shares recovers a secret, and fewer reveal nothing
//! about it.
//!
//! Source: Shamir 1979, "How to share a secret", byte by byte over GF(2^8) with AES's polynomial.

use super::Secret;

/// The shares of a secret at the points 1 to `positions`. The threshold is one more than the number of
/// `coefficients`.
pub(super) fn split(secret: &Secret, coefficients: &[Secret], positions: usize) -> Vec<Secret> {
    let part = |position: u8| {
        // Horner's rule, the highest coefficient first.
        let polynomial = coefficients.iter().rev().chain([secret]);
        polynomial.fold([0; 32], |sum: Secret, next| {
            std::array::from_fn(|byte| times(sum[byte], position) ^ next[byte])
        })
    };
    (1..=positions as u8).map(part).collect()
}

/// Recovers the secret from shares and their points: the polynomial's value at 0.
pub fn join(parts: &[(u8, Secret)]) -> Secret {
    let mut secret = [0; 32];
    for (position, part) in parts {
        let others = parts.iter().map(|(other, _)| *other).filter(|other| other != position);
        let factor = others.fold(1, |factor, other| times(factor, times(other, inverse(other ^ position))));
        secret.iter_mut().zip(part).for_each(|(sum, byte)| *sum ^= times(*byte, factor));
    }
    secret
}

/// Multiplication in constant time, without tables or branches, because the operands are secret.
fn times(mut one: u8, mut other: u8) -> u8 {
    let mut product = 0;
    for _ in 0..8 {
        product ^= one & (other & 1).wrapping_neg();
        one = one << 1 ^ 0x1b & (one >> 7).wrapping_neg();
        other >>= 1;
    }
    product
}

/// The 254th power, 2 + 4 + ... + 128: the 255th is 1.
fn inverse(value: u8) -> u8 {
    let squares = std::iter::successors(Some(times(value, value)), |square| Some(times(*square, *square)));
    squares.take(7).fold(1, times)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn products_are_those_of_aes() {
        // FIPS 197, sections 4.2 and 4.2.1.
        assert_eq!((times(0x57, 0x83), times(0x57, 0x13)), (0xc1, 0xfe));
        assert!((1..=255).all(|value| times(value, inverse(value)) == 1));
    }

    proptest! {
        #[test]
        fn enough_parts_give_the_secret_back(
            secret in any::<Secret>(),
            coefficients in prop::collection::vec(any::<Secret>(), 0..6),
            first in 0usize..10,
        ) {
            let parts = split(&secret, &coefficients, 10);
            let needed = coefficients.len() + 1;
            let some: Vec<(u8, Secret)> =
                (0..needed).map(|index| (first + 3 * index) % 10).map(|at| (at as u8 + 1, parts[at])).collect();
            prop_assert_eq!(join(&some), secret);
            // One share fewer is consistent with any secret.
            if needed > 1 && coefficients.iter().any(|one| *one != [0; 32]) {
                prop_assert_ne!(join(&some[1..]), secret);
            }
        }
    }
}
