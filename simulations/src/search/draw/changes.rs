//! Gives a simulation an owner, who changes the session at random moments among the faults.

use driftless_protocol::agreed::block::Change;
use driftless_protocol::basics::time::{Span, Time};

use super::{Draw, FAULTS, growing, may_vote};
use crate::faults::Fault;
use crate::random::Random;

pub(super) fn changes(draw: &mut Draw) {
    let (Draw { setup, commands, everybody }, mut random) = (&*draw, Random::new(draw.setup.seed, "changes"));
    // Only the owner can end a pause, so it must be able to stay to the end.
    let stays = |peer: &usize| {
        let is_lost = |(_, fault): &(Time, Fault)| matches!(fault, Fault::Restore { peer: of, .. } | Fault::Unreadable { peer: of } | Fault::Miscompute { peer: of } if of == peer);
        setup.peers[*peer].lie.is_none()
            && !draw.is_cut_off(*peer)
            && !setup.faults.iter().any(is_lost)
            && commands.iter().all(|give| give.peer != *peer)
    };
    let keys: Vec<_> = setup.signers().iter().map(|signer| signer.key()).collect();
    let owners: Vec<_> =
        (0..keys.len()).filter(|peer| setup.peers[*peer].seat).filter(stays).map(|peer| keys[peer]).collect();
    let others: Vec<_> = (0..keys.len())
        .filter(|peer| !may_vote(&setup.peers[*peer]) && !setup.elected)
        .map(|peer| keys[peer])
        .collect();
    let has_recovery = matches!(setup.seed % 8, 1 | 6);
    let Some(end) = setup
        .manifest
        .stop_at
        .filter(|_| !everybody && !owners.is_empty() && (random.chance(500) || has_recovery))
    else {
        return;
    };
    let (period, mut faults) = (u64::from(setup.manifest.method.period()), Vec::new());
    for _ in 0..1 + random.below(6) {
        let at = growing(setup, Time(random.below(FAULTS.0)));
        let (change, undoing) = match random.below(6) {
            0 => (Change::End(end / 2 + random.below(end)), None),
            1 => (Change::LearningRate(1 + random.below(Change::WHOLE_RATE.into()) as u32), None),
            2 => (Change::Period(1 + random.below(4 * period) as u32), None),
            3 => (Change::Owner(owners[random.below(owners.len() as u64) as usize]), None),
            4 if !others.is_empty() => {
                let key = others[random.below(others.len() as u64) as usize];
                (Change::Ban(key), Some(Change::Unban(key)))
            }
            _ => (Change::Pause, Some(Change::Resume)),
        };
        faults.push((at, Fault::Change(change)));
        let later = at + random.span(Span::millis(1), Span::seconds(20));
        faults.extend(undoing.map(|change| (later, Fault::Change(change))));
    }
    for _ in (0..1 + random.below(2)).filter(|_| has_recovery) {
        faults
            .push((growing(setup, Time(random.below(FAULTS.0 / 2))), Fault::rollback(1 + random.below(10))));
    }
    draw.setup.manifest.owner = Some(owners[0]);
    draw.setup.manifest.recovery |= has_recovery;
    draw.setup.faults.extend(faults);
}
