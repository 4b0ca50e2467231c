use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::*;
use crate::agreed::block::{Block, Closing, Counted, Item, Unmasking, Work};
use crate::agreed::limits;
use crate::basics::identity::{Signature, Signed};
use crate::basics::positions::Positions;
use crate::method::codec::Codec;
use crate::method::payload::Payload;
use crate::session::message::Message;

const ROUND: Round = Round { session: Hash([7; 32]), slot: Slot { stream: 0, ordinal: 3 } };
const VALUES: usize = 4000;

/// Sites in the order of their keys.
fn sites(count: u8) -> Vec<Signer> {
    let mut sites: Vec<Signer> = (1..=count).map(|seed| Signer::from_seed([seed; 32])).collect();
    sites.sort_by_key(Signer::key);
    sites
}

fn keys(sites: &[Signer]) -> Vec<PeerKey> {
    sites.iter().map(Signer::key).collect()
}

/// An update as small as most are.
fn update(seed: usize) -> Vec<f32> {
    let mut rng = ChaCha8Rng::from_seed([seed as u8; 32]);
    (0..VALUES).map(|_| rng.next_u32() as i32 as f32 * (1.0 / (1u64 << 41) as f32)).collect()
}

fn masked(site: &Signer, all: &[PeerKey], update: &[f32], weight: u64) -> (Vec<u8>, Sealed) {
    let mut bytes = Vec::new();
    Codec::Masked.encode(update, 0, &mut bytes).unwrap();
    let sealed = ROUND.mask(site, all, weight, &mut bytes).unwrap();
    sealed.check(&site.key(), all).unwrap();
    (bytes, sealed)
}

/// Of five sites, `counted` are in the sum and `revealing` reveal their shares. Returns the largest error
/// of the mean.
fn error_of(counted: &[usize], revealing: &[usize], lies: Option<usize>) -> Option<f64> {
    let (sites, weights) = (sites(5), [1u64, 20, 300, 4000, 50_000]);
    let keys = keys(&sites);
    let sent: Vec<_> =
        counted.iter().map(|at| masked(&sites[*at], &keys, &update(*at), weights[*at])).collect();
    let one =
        |(at, (bytes, sealed)): (&usize, &'_ (Vec<u8>, Sealed))| (keys[*at], Hash::of(bytes), sealed.clone());
    let sum: Vec<_> = counted.iter().zip(&sent).map(one).collect();
    let sum: Vec<Masked<'_>> =
        sum.iter().map(|(site, root, sealed)| Masked { site: *site, root: *root, sealed }).collect();
    let revealed = revealing.iter().map(|at| {
        let mut parts = ROUND.tell(&sites[*at], &sum).unwrap();
        parts.iter_mut().filter(|_| lies == Some(*at)).for_each(|part| part[0] ^= 1);
        (keys[*at], parts)
    });
    let masks = recover(None, &sum, &revealed.collect::<Vec<_>>())?;
    let weight: u64 = counted.iter().map(|at| weights[*at]).sum();
    let mut mean = vec![0.0; VALUES];
    super::mean(sent.iter().map(|(bytes, _)| &bytes[..]), &masks, weight, &mut mean);
    let error = |index: usize| {
        let plain = counted.iter().map(|at| f64::from(update(*at)[index]) * weights[*at] as f64);
        (plain.sum::<f64>() / weight as f64 - f64::from(mean[index])).abs()
    };
    (0..VALUES).map(error).reduce(f64::max)
}

#[test]
fn the_sum_is_the_plain_mean_despite_dropouts() {
    // A step of the codec is 2^-24; of rounded values the mean is half a step off at most.
    let most = 1.0 / f64::from(1 << 25);
    assert!(error_of(&[0, 1, 2, 3, 4], &[0, 1, 2, 3, 4], None).unwrap() <= most);
    // Gone before it contributed, and after.
    assert!(error_of(&[0, 2, 3, 4], &[0, 2, 3, 4], None).unwrap() <= most);
    assert!(error_of(&[0, 1, 2, 3, 4], &[0, 1, 3], None).unwrap() <= most);
    assert!(error_of(&[0, 1, 3], &[1, 2, 4], None).unwrap() <= most);
}

#[test]
fn unmasking_needs_a_majority_of_shares_and_ignores_a_false_one() {
    assert_eq!(error_of(&[0, 1, 2, 3, 4], &[1, 4], None), None);
    assert_eq!(error_of(&[0, 1, 2, 3, 4], &[1, 2, 4], Some(2)), None);
    assert!(error_of(&[0, 1, 2, 3, 4], &[0, 1, 2, 4], Some(2)).is_some());
}

/// What 255 degrees of freedom give for bytes that are evenly spread is above 400 once in a hundred million times.
fn chi_square(bytes: &[u8]) -> f64 {
    let mut counts = [0.0; 256];
    bytes.iter().for_each(|byte| counts[usize::from(*byte)] += 1.0);
    let expected = bytes.len() as f64 / 256.0;
    counts.iter().map(|count: &f64| (count - expected) * (count - expected) / expected).sum()
}

#[test]
fn a_masked_contribution_looks_random_to_all_other_sites() {
    let sites = sites(3);
    let keys = keys(&sites);
    let mut plain = Vec::new();
    Codec::Masked.encode(&update(0), 0, &mut plain).unwrap();
    let (bytes, sealed) = masked(&sites[0], &keys, &update(0), 1);
    assert!(chi_square(&plain) > 10_000.0, "{}", chi_square(&plain));
    assert!(chi_square(&bytes) < 400.0, "{}", chi_square(&bytes));
    // Also after removing the mask that another site shares.
    let shared = derive(&sites[1].agree(&keys[0]).unwrap(), "shared", &ROUND.name());
    assert_eq!(Hash::of(&shared), sealed.secrets[1]);
    let mut less = bytes.clone();
    add_noise(&mut less, &shared, !is_added(&keys[0], &keys[1]));
    assert!(chi_square(&less) < 400.0, "{}", chi_square(&less));
    // Another update, or the same in another round, has other masks.
    let (other, _) = masked(&sites[0], &keys, &update(1), 1);
    let difference: Vec<u8> = bytes.iter().zip(&other).map(|(one, other)| one.wrapping_sub(*other)).collect();
    assert!(chi_square(&difference) < 400.0, "{}", chi_square(&difference));
}

#[test]
fn what_does_not_fit_the_others_is_refused() {
    let sites = sites(4);
    let keys = keys(&sites);
    let (_, sealed) = masked(&sites[0], &keys[..3], &update(0), 1);
    assert!(sealed.check(&keys[0], &keys[..2]).is_ok(), "somebody left");
    assert!(sealed.check(&keys[0], &keys).unwrap_err().contains("shares no mask"));
    assert!(sealed.check(&keys[3], &keys[..3]).is_err());
    let cut = Sealed { parts: sealed.parts[1..].to_vec(), ..sealed.clone() };
    assert!(cut.check(&keys[0], &keys[..3]).is_err());
    assert_eq!(ROUND.mask(&sites[3], &keys[..3], 1, &mut [0; 8]), None);
}

#[test]
fn a_block_holds_as_many_as_a_sum_has() {
    let sites = sites(MOST_WITH_SHARES as u8);
    let keys = keys(&sites);
    let (_, sealed) = masked(&sites[0], &keys, &update(0), 1);
    let payload = Payload::Masked { root: Hash([1; 32]), length: 1 << 30, sealed: Box::new(sealed) };
    let work =
        Work { steps: 1 << 20, tokens: 1 << 40, samples: Positions::range(0, 1 << 24), speed: 1 << 30 };
    let signature = Signature([1; 64]);
    let counted = |member| Counted { member, payload: payload.clone(), work: work.clone(), signature };
    let closing = Closing { slot: ROUND.slot, counted: (0..MOST_WITH_SHARES as u16).map(counted).collect() };
    let word = |by| {
        // One of them omitted a site that is no longer there.
        let content = Unmasking { height: 1 << 40, parts: vec![[1; 32]; MOST_WITH_SHARES + 1] };
        Signed { by, content, signature }
    };
    let items = vec![Item::Unmask(keys.into_iter().map(word).collect()), Item::Close(closing)];
    let block =
        Block { height: 1 << 40, generation: 0, parent: Hash::default(), items, digest: Hash::default() };
    let bytes = crate::basics::wire::encode(&block).len();
    assert!(bytes + 2048 < limits::BLOCK, "{bytes}");
    let Some(Item::Unmask(revealed)) = block.items.first() else { unreachable!() };
    let message = Message::Unmask(revealed[0].clone());
    assert_eq!(Message::from_bytes(&message.to_bytes()), Ok(message));
}

#[test]
fn the_threshold_is_more_than_two_thirds() {
    // Bonawitz et al. 2017 need floor(2n/3) + 1 against a server that colludes with clients.
    assert_eq!([2, 3, 4, 5, 6, 7, 8, 9, 10].map(threshold), [3, 3, 3, 4, 5, 5, 6, 7, 7]);
}

/// To isolate a site, a coordinator needs its self mask and its mask with every other honest site. It may show each
/// honest site a different sum, but a site reveals shares for one sum, which leaves out at most n - t sites.
#[test]
fn different_sums_for_different_sites_yield_too_few_shares() {
    for sites in FEWEST..=MOST_WITH_SHARES {
        for corrupt in 1..=((sites - 1) / 3).max(1) {
            let (honest, needed) = (sites - corrupt, threshold(sites) - corrupt);
            assert!(needed >= 2, "a sum has two honest updates");
            assert!(2 * needed > honest, "the victim cannot be both in and out");
            assert!(
                (honest - 1) * needed > honest * (sites - threshold(sites)),
                "{sites} sites, {corrupt} corrupt"
            );
        }
    }
}

#[test]
fn round_keys_give_the_plain_sum_and_bind_the_masks_to_the_roster() {
    let identities = keys(&sites(5));
    let secrets: Vec<Signer> = (11..16).map(|seed| Signer::from_seed([seed; 32])).collect();
    let roster: Vec<(PeerKey, PeerKey)> = identities.iter().copied().zip(keys(&secrets)).collect();
    let keyring = |at: usize| ROUND.with_round_keys(identities[at], &secrets[at], roster.clone(), 4);
    let contribute = |keyring: Keyring<'_>, value: f32| {
        let mut bytes = Vec::new();
        Codec::Masked.encode(&[value], 0, &mut bytes).unwrap();
        let sealed = keyring.mask(&identities, 1, &mut bytes).unwrap();
        (bytes, sealed)
    };
    // The last site drops out before it contributes.
    let sent: Vec<_> = (0..4).map(|at| contribute(keyring(at), [1.0, 2.0, 4.0, -0.5][at])).collect();
    let sum = identities.iter().zip(&sent);
    let sum: Vec<Masked<'_>> =
        sum.map(|(site, (bytes, sealed))| Masked { site: *site, root: Hash::of(bytes), sealed }).collect();
    let shares: Vec<_> = (0..4).map(|at| (identities[at], keyring(at).reveal(&sum).unwrap())).collect();
    let mut mean = [0.0];
    super::mean(
        sent.iter().map(|(bytes, _)| &bytes[..]),
        &recover(Some(4), &sum, &shares).unwrap(),
        4,
        &mut mean,
    );
    assert_eq!(mean, [1.625]);
    assert_eq!(recover(Some(3), &sum, &shares[1..]), None, "three shares are on no polynomial of degree 2");

    // Site 1 is shown a roster with another key for site 4. It shares no mask with site 0 then.
    assert_eq!(sent[1].1.secrets[0], sent[0].1.secrets[1]);
    let mut other = roster.clone();
    other[4].1 = identities[4];
    let (_, misled) = contribute(ROUND.with_round_keys(identities[1], &secrets[1], other, 4), 2.0);
    assert_ne!(misled.secrets[0], sent[0].1.secrets[1]);
}
