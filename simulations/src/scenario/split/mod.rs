//! Divides a dataset's training samples among the peers, as in studies of federated learning.

mod assign;
mod groups;

use rand_distr::{Distribution, Gamma};
use serde::Deserialize;

use crate::random::Random;

/// How often Dirichlet shares are sampled before giving up on a split in which every peer has a sample.
const ATTEMPTS: usize = 100;

/// The `split` of a scenario.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Split {
    /// Random parts of equal size.
    Iid,
    /// Each peer has this many classes (McMahan et al. 2017, arXiv 1602.05629).
    Classes(usize),
    /// The peers' shares of each class follow a symmetric Dirichlet distribution with this concentration
    /// (Yurochkin et al. 2019, arXiv 1905.12022).
    Dirichlet(f64),
    /// Each peer has whole files.
    Files,
    /// Each peer has all rows with some values in this column.
    Column(String),
}

impl Split {
    /// Each peer's samples in a random split, given the class of every sample. Every sample goes to exactly one peer.
    fn shards(&self, labels: &[u32], peers: usize, seed: u64) -> Result<Vec<Vec<u64>>, String> {
        let mut random = Random::new(seed, "split");
        let mut classes = std::collections::BTreeMap::<u32, Vec<u64>>::new();
        for sample in random.order(labels.len()) {
            let class = if *self == Split::Iid { 0 } else { labels[sample] };
            classes.entry(class).or_default().push(sample as u64);
        }
        let classes: Vec<Vec<u64>> = classes.into_values().collect();
        for _ in 0..ATTEMPTS {
            let shards = deal(&classes, &self.shares(classes.len(), peers, &mut random)?, peers);
            if shards.iter().all(|shard| !shard.is_empty()) {
                return Ok(shards);
            }
        }
        Err(format!(
            "dividing {} training samples among {peers} peers leaves a peer without any; use fewer peers or a more \
             even split",
            labels.len()
        ))
    }

    /// For each class, the peers' relative shares.
    fn shares(&self, classes: usize, peers: usize, random: &mut Random) -> Result<Vec<Vec<f64>>, String> {
        match *self {
            Split::Iid | Split::Files | Split::Column(_) => Ok(vec![vec![1.0; peers]; classes]),
            Split::Classes(each) if !(classes.div_ceil(peers)..=classes).contains(&each) => Err(format!(
                "{peers} peers need {} to {classes} classes each to cover the dataset's {classes}, not {each}",
                classes.div_ceil(peers)
            )),
            Split::Classes(each) => {
                let (order, mut shares) = (random.order(classes), vec![vec![0.0; peers]; classes]);
                for place in 0..peers * each {
                    shares[order[place % classes]][place / each] = 1.0;
                }
                Ok(shares)
            }
            Split::Dirichlet(alpha) => {
                let gamma = Gamma::new(alpha, 1.0).ok().filter(|_| (0.01..=1e6).contains(&alpha));
                let gamma = gamma.ok_or("the Dirichlet concentration must be 0.01 to 1000000")?;
                let mut share = || f64::max(gamma.sample(random.rng()), f64::MIN_POSITIVE);
                Ok((0..classes).map(|_| (0..peers).map(|_| share()).collect()).collect())
            }
        }
    }
}

/// Cuts each class into consecutive parts in proportion to the shares.
fn deal(classes: &[Vec<u64>], shares: &[Vec<f64>], peers: usize) -> Vec<Vec<u64>> {
    let mut shards = vec![Vec::new(); peers];
    for (samples, shares) in classes.iter().zip(shares) {
        let total: f64 = shares.iter().sum();
        let (mut from, mut sum) = (0, 0.0);
        for (shard, share) in shards.iter_mut().zip(shares) {
            sum += share;
            let to = (samples.len() as f64 * (sum / total)).round() as usize;
            shard.extend(&samples[from..to]);
            from = to;
        }
    }
    shards
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn labels(samples: u32, classes: u32) -> Vec<u32> {
        (0..samples).map(|sample| sample % classes).collect()
    }

    #[test]
    fn every_sample_goes_to_exactly_one_peer() {
        for split in [Split::Iid, Split::Classes(2), Split::Classes(10), Split::Dirichlet(0.1)] {
            let mut all = split.shards(&labels(1003, 10), 7, 1).unwrap().concat();
            all.sort_unstable();
            assert!(all.into_iter().eq(0..1003), "{split:?}");
        }
    }

    #[test]
    fn a_peer_has_as_many_classes_as_requested() {
        for shard in Split::Classes(3).shards(&labels(1000, 10), 7, 1).unwrap() {
            assert_eq!(shard.iter().map(|sample| sample % 10).collect::<BTreeSet<_>>().len(), 3);
        }
        assert!(Split::Classes(1).shards(&labels(1000, 10), 7, 1).unwrap_err().contains("2 to 10 classes"));
        assert!(Split::Iid.shards(&labels(3, 2), 7, 1).unwrap_err().contains("without any"));
    }

    /// A share of a symmetric Dirichlet distribution over n peers has the variance (n - 1) / (n^2 (n alpha + 1)).
    #[test]
    fn dirichlet_shares_have_the_variance_of_the_distribution() {
        for (alpha, expected) in [(0.5, 0.0625), (10.0, 0.004_573)] {
            let mut squares = 0.0;
            for shard in Split::Dirichlet(alpha).shards(&labels(100_000, 500), 4, 1).unwrap() {
                let mut shares = [0.0; 500];
                shard.iter().for_each(|sample| shares[*sample as usize % 500] += 1.0 / 200.0);
                squares += shares.iter().map(|share| (share - 0.25) * (share - 0.25)).sum::<f64>();
            }
            assert!((squares / 2000.0 / expected - 1.0).abs() < 0.1, "{alpha}: {}", squares / 2000.0);
        }
    }
}
