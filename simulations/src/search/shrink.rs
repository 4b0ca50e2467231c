//! Shrinks a failing simulation to the smallest one that still fails in the same way.

use super::cut::Cut;
use super::draw::Draw;
use super::trial::{Finding, try_out};

/// Removes the peers, faults, commands and tokens that are not needed for a failure of the same kind,
/// calling the callback for every smaller simulation. Returns the reduced simulation and its failure.
pub fn shrink(draw: &Draw, finding: Finding, on_progress: &mut dyn FnMut(&Cut)) -> (Cut, Finding) {
    let mut cut = Cut {
        peers: Some(draw.setup.peers.len()),
        faults: Some((0..draw.setup.faults.len()).collect()),
        commands: Some((0..draw.commands.len()).collect()),
        tokens: draw.setup.manifest.stop_at,
    };
    let mut finding = finding;
    loop {
        let smaller = smaller(&cut).into_iter().find_map(|smaller| match try_out(&smaller.of(draw)) {
            Err(found) if found.is_like(&finding) => Some((smaller, found)),
            _ => None,
        });
        match smaller {
            Some(smaller) => (cut, finding) = smaller,
            None => return (cut, finding),
        }
        on_progress(&cut);
    }
}

/// Simulations with one element removed, the largest elements first.
fn smaller(cut: &Cut) -> Vec<Cut> {
    let mut all = Vec::new();
    if let Some(peers) = cut.peers.filter(|peers| *peers > 1) {
        all.push(Cut { peers: Some(peers - 1), ..cut.clone() });
    }
    if let Some(tokens) = cut.tokens.filter(|tokens| *tokens > 48) {
        all.push(Cut { tokens: Some(tokens / 2), ..cut.clone() });
    }
    let without = |kept: &[usize]| -> Vec<Vec<usize>> {
        let halves = [kept[kept.len() / 2..].to_vec(), kept[..kept.len() / 2].to_vec()];
        let each = (0..kept.len()).map(|gone| {
            let others = kept.iter().enumerate().filter(|(index, _)| *index != gone);
            others.map(|(_, number)| *number).collect::<Vec<_>>()
        });
        halves.into_iter().chain(each).filter(|fewer| fewer.len() < kept.len()).collect()
    };
    let faults = cut.faults.iter().flat_map(|kept| without(kept));
    all.extend(faults.map(|faults| Cut { faults: Some(faults), ..cut.clone() }));
    let commands = cut.commands.iter().flat_map(|kept| without(kept));
    all.extend(commands.map(|commands| Cut { commands: Some(commands), ..cut.clone() }));
    all
}
