//! Verifies the chain block by block: hash links, certificates and the control page after each block.

use std::collections::BTreeMap;
use std::path::Path;

use driftless_protocol::Hash;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::election::{Committees, Sitting};
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::agreed::transition::{self, Plan};

use super::{Problem, list};
use crate::offline::OfflineError;
use crate::store::{
    ChainReader, Listing, ReadBlock, SessionFolder, TornTail, control_records, read_committees, read_listing,
    read_record, snapshot_heights, snapshot_path,
};

/// A block with what it did.
pub struct Followed {
    /// The block and where it lies.
    pub read: ReadBlock,
    /// The control page before it, unless it is not known here.
    pub before: Option<ControlPage>,
    /// What it counted and the control page after it.
    pub plan: Option<Plan>,
}

/// Where the walk stands.
struct Walk<'a> {
    charter: &'a Charter,
    committees: Committees,
    /// The control page at the head; none while it is not known.
    control: Option<ControlPage>,
    head: Hash,
}

/// Reads the chain of a folder in order and hands every block to `visit`. What does not hold is added
/// to `problems`. Returns the last control page, if it is known.
///
/// # Errors
/// The folder cannot be read at all.
pub fn follow(
    folder: &SessionFolder,
    charter: &Charter,
    problems: &mut Vec<Problem>,
    visit: &mut dyn FnMut(&Followed),
) -> Result<Option<ControlPage>, OfflineError> {
    let snapshots = snapshot_heights(folder)?;
    let former: BTreeMap<_, _> = control_records(folder).unwrap_or_default().into_iter().collect();
    let control = Some(charter.genesis_control());
    let committees = committees(folder, charter, problems);
    let mut walk = Walk { charter, committees, control, head: charter.session };
    let running = folder.is_in_use();
    let mut reader = match ChainReader::open(folder, charter.session) {
        Ok(reader) => reader,
        Err(error) => {
            list(problems, Problem::from_store(error, folder));
            return Ok(walk.control);
        }
    };
    let mut last = 0;
    for read in reader.by_ref() {
        let read = match read {
            Ok(read) => read,
            Err(error) => {
                list(problems, Problem::from_store(error, folder));
                return Ok(walk.control);
            }
        };
        last = read.block.block.height;
        let followed = walk.take(read, problems);
        visit(&followed);
        // What is wrong with a present snapshot by itself is found where all files are checked.
        if let Some(Ok(listing)) =
            snapshots.contains(&last).then(|| read_listing(folder, charter.session, last))
        {
            walk.compare(&followed, &listing, &snapshot_path(folder, last), problems);
        }
        if let Some(path) = former.get(&last) {
            match read_record(path, charter.session, last) {
                Ok(listing) => walk.compare(&followed, &listing, path, problems),
                // A running node has deleted it.
                Err(_) if !path.exists() => {}
                Err(error) => list(problems, Problem::from_store(error, folder)),
            }
        }
    }
    if let Some(TornTail { file, offset, height }) = reader.torn().filter(|_| !running) {
        let reason = format!(
            "incomplete record at byte {offset}: either the process died while writing it, or it was \
             damaged later. The next `driftless run` removes it and fetches the block again"
        );
        list(problems, Problem::at(&file, reason).of_height(height));
    }
    if reader.acknowledged().is_none() && last > 0 && !running {
        let reason = "the file that records how much of the chain must be present is missing";
        list(problems, Problem::at(&folder.db().join("acknowledged"), reason));
    }
    Ok(walk.control)
}

impl Walk<'_> {
    fn take(&mut self, read: ReadBlock, problems: &mut Vec<Problem>) -> Followed {
        let block = &read.block.block;
        let height = block.height;
        let problem = |reason: String| Problem::at(&read.file, reason).of_height(height);
        if read.after_gap {
            self.control = None;
        }
        let certified = match &self.control {
            Some(control) => Sitting::of(control).certifies(self.charter, &read.block),
            None => self.committees.certifies(self.charter, &read.block),
        };
        if !certified {
            list(problems, problem("its certificate is not signed by a quorum".into()));
        }
        let before = self.control.take();
        let plan = before.as_ref().and_then(|control| {
            match transition::follow(self.charter, control, self.head, block) {
                Ok(plan) => Some(plan),
                Err(invalid) => {
                    list(problems, problem(invalid.to_string()));
                    None
                }
            }
        });
        self.control = plan.as_ref().map(|plan| (*plan.control).clone());
        self.head = read.hash;
        Followed { read, before, plan }
    }

    /// Checks that a snapshot matches the chain's block and control page. After a gap in the chain,
    /// verification resumes from the snapshot's control page.
    fn compare(&mut self, followed: &Followed, listing: &Listing, file: &Path, problems: &mut Vec<Problem>) {
        let block = &followed.read.block.block;
        let mut problem = |reason: &str| list(problems, Problem::at(file, reason).of_height(block.height));
        if listing.block.as_ref().is_none_or(|of| of.block != *block) {
            return problem("the snapshot's block differs from the chain's");
        }
        match &self.control {
            Some(control) if control.to_bytes() != listing.control => {
                problem("its control page differs from the one that the blocks lead to");
            }
            Some(_) => {}
            None if listing.is_certified(self.charter, &self.committees) => {
                self.control = ControlPage::from_bytes(&listing.control).ok();
            }
            None => {}
        }
    }
}

/// Reads the voters at every height, recording any damage as a problem.
pub(super) fn committees(
    folder: &SessionFolder,
    charter: &Charter,
    problems: &mut Vec<Problem>,
) -> Committees {
    read_committees(folder, charter).unwrap_or_else(|error| {
        list(problems, Problem::from_store(error, folder));
        Committees::initial(charter)
    })
}
