//! Checks the folders after a run: all have the same chain, nothing certified is lost, nothing was signed or
//! counted twice, and the states match their certificates.
//!
//! | file | purpose |
//! |---|---|
//! | `chains` | compares the stored chains |
//! | `replay` | replays the whole chain from genesis |
//! | `signed` | checks that no key signed conflicting statements |

mod chains;
mod replay;
mod signed;

use driftless::store::SessionFolder;
use driftless::store::offline::Offline;
use driftless::store::verify::verify;
use driftless_protocol::Hash;
use driftless_tests::peers::failure::Failure;
use serde_json::{Value, json};

use crate::torture::Stage;
use chains::Chain;
use signed::Signed;

/// Statistics of a successful check.
#[derive(Debug, Default)]
pub struct Findings {
    /// How long the session ran, in seconds.
    pub seconds: f64,
    /// The height of the shortest chain, and of the longest.
    pub heights: (u64, u64),
    /// Heights that peers reported; all of them are in the chains.
    pub certificates: usize,
    /// Announcements that peers reported.
    pub announced: usize,
    /// Contributions that the chain counts.
    pub counted: usize,
    /// Signed statements that were compared, each seen once or more.
    pub statements: usize,
    /// Blocks that a folder skipped by catching up from a snapshot.
    pub jumped_over: usize,
    /// The height up to which all states were computed again from genesis.
    pub replayed: u64,
    /// The state's digest at the height of the shortest chain.
    pub digest: Hash,
    /// The model's validation loss.
    pub loss: Option<Loss>,
}

/// The validation loss of a model.
#[derive(Debug, Clone, Copy)]
pub struct Loss {
    /// Validation loss in nats per byte.
    pub loss: f64,
    /// Of the state at this height.
    pub height: u64,
    /// The tokens counted at that height.
    pub tokens: u64,
}

impl Findings {
    /// As an object.
    pub fn object(&self) -> Value {
        json!({
            "seconds": self.seconds, "height": self.heights.0, "longest": self.heights.1,
            "digest": self.digest, "certificates": self.certificates, "announced": self.announced,
            "counted": self.counted, "statements": self.statements, "jumped_over": self.jumped_over,
            "replayed": self.replayed,
            "validation_loss": self.loss.map(|loss| loss.loss),
            "evaluated_height": self.loss.map(|loss| loss.height),
            "tokens": self.loss.map(|loss| loss.tokens),
        })
    }
}

/// Checks everything that a stopped session left.
pub fn check(stage: &Stage<'_>) -> Result<Findings, Failure> {
    let charter = &stage.cluster.session.charter;
    let folders = stage.cluster.session.folders.iter().map(|folder| folder.session(charter.session));
    let folders: Vec<SessionFolder> = folders.collect();
    let read = |folder: &SessionFolder| Chain::read(folder, charter.session);
    let chains: Vec<Chain> = folders.iter().map(read).collect::<Result<_, _>>()?;
    let aside: Vec<Chain> = stage.set_aside.iter().map(read).collect::<Result<_, _>>()?;

    let all = || chains.iter().chain(&aside);
    all().try_for_each(|chain| chain.is_certified(charter))?;
    chains::are_one(all())?;
    chains::hold_all(&chains, &stage.cluster.transcript.certificates)?;
    folders.iter().zip(&chains).try_for_each(|(folder, chain)| state(folder, chain))?;
    folders.iter().try_for_each(verified)?;

    let mut signed = Signed::new(charter.clone());
    all().try_for_each(|chain| signed.certificates(chain))?;
    let replayed = replay::run(charter, &folders, &chains, &mut signed)?;
    signed.compare(&stage.cluster.session.folders, &stage.cluster.transcript)?;
    // Opening a store may tidy it up, so this is the last.
    folders.iter().chain(&stage.set_aside).try_for_each(|folder| signed.journal(folder))?;

    let ends = || chains.iter().map(Chain::last);
    let shortest = ends().min().unwrap_or(0);
    Ok(Findings {
        heights: (shortest, ends().max().unwrap_or(0)),
        certificates: stage.cluster.transcript.certificates.len(),
        announced: stage.cluster.transcript.peers.iter().map(|peer| peer.announced.len()).sum(),
        counted: signed.counted(),
        statements: signed.statements(),
        jumped_over: chains.iter().map(Chain::missing).sum(),
        replayed,
        digest: chains.first().and_then(|chain| chain.digest(shortest)).unwrap_or_default(),
        ..Findings::default()
    })
}

/// `driftless verify` finds nothing.
fn verified(folder: &SessionFolder) -> Result<(), Failure> {
    let path = folder.path().display();
    let verified = verify(folder, false, &mut |_| {});
    match verified.map(|verified| verified.problems.first().map(ToString::to_string)) {
        Ok(None) => Ok(()),
        Ok(Some(problem)) => Failure::broken(format!("verify {path}: {problem}")),
        Err(error) => Failure::broken(format!("verify {path}: {error}")),
    }
}

/// The files of a folder lead to the certified state.
fn state(folder: &SessionFolder, chain: &Chain) -> Result<(), Failure> {
    let offline =
        Offline::load(folder.clone()).map_err(|error| Failure::Broken(format!("{}: {error}", chain.name)))?;
    let (height, digest) = (offline.state.control.height, offline.state.digest());
    match (chain.digest(height), offline.missing) {
        (Some(certified), 0) if certified == digest => Ok(()),
        (certified, missing) => Failure::broken(format!(
            "{}: the state at height {height} is {digest:?}, certified is {certified:?}, and {missing} blocks \
             cannot be applied",
            chain.name
        )),
    }
}
