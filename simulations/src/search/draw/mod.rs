//! Generates a random simulation from a seed: committee, peers, links, faults and user commands. After
//! the last fault it must finish within a bound.

mod changes;
mod decided;
mod fast_voters;
mod methods;
mod mishaps;
mod stragglers;

use driftless_protocol::agreed::committee::QuorumRule;
use driftless_protocol::agreed::manifest::{EXTENSIBLE_RULES, Pacing};
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::method::Overrun;
use driftless_protocol::session::event::Command;

use super::volunteers::volunteers;
use crate::faults::{self, Fault};
use crate::flows::Access;
use crate::network::{Link, Reach};
use crate::random::Random;
use crate::setup::{Lie, PeerSetup, Setup};
use methods::{batches_of_steps, encoded_mean, gradients, method, training_on};
use stragglers::straggler;

/// Faults happen before this moment.
const FAULTS: Time = Time(Span::seconds(25).0);
/// A partition lasts no longer.
const PARTITION: Span = Span::seconds(8);
/// Until a peer that is up has acted on as many outputs as a crash waits for.
const OUTPUTS: Span = Span::seconds(4);
/// In elected sessions faults begin this much later, because the first election takes 64 slots.
const GROWTH: Span = Span::seconds(45);

/// A generated simulation before it starts, with its user commands.
#[derive(Debug, Clone)]
pub struct Draw {
    /// The peers, configuration, links and faults.
    pub setup: Setup,
    /// The scheduled user commands.
    pub commands: Vec<UserCommand>,
    /// Whether all peers that are up at the end must finish, or only the voters.
    pub everybody: bool,
}

/// A command that a peer's user gives at a certain time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct UserCommand {
    /// When.
    pub at: Time,
    /// The peer.
    pub peer: usize,
    /// The command.
    pub command: Command,
}

/// The fingerprints of stored runs hash this text.
impl std::fmt::Debug for UserCommand {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Wish")
            .field("at", &self.at)
            .field("peer", &self.peer)
            .field("command", &self.command)
            .finish()
    }
}

impl Draw {
    /// The simulation of a seed. Nearly a fifth have the settings of `driftless new`, and half of the others the newest rules too.
    #[must_use]
    pub fn new(seed: u64) -> Draw {
        let has_newest_rules = Random::new(seed, "rules").chance(500);
        if has_newest_rules && seed % 8 == 2 {
            return mishaps::mishap(seed);
        }
        if has_newest_rules && seed % 16 == 11 {
            return fast_voters::fast_voters(seed);
        }
        if seed % 5 == 2 {
            return decided::decided(seed);
        }
        let mut draw = Draw::with_oldest_rules(seed);
        if has_newest_rules {
            draw.setup.manifest.rules = EXTENSIBLE_RULES;
            methods::outer_gain(&mut draw.setup);
            methods::forwarding(&mut draw.setup);
            methods::full_work(&mut draw.setup);
            methods::flexible_steps(&mut draw.setup);
            changes::changes(&mut draw);
        }
        draw
    }

    /// The same under the lowest rules that it can have. The rules change the session ID, and with it every selection.
    #[must_use]
    pub fn with_oldest_rules(seed: u64) -> Draw {
        if let Some(draw) = volunteers(seed).or_else(|| straggler(seed)) {
            return draw;
        }
        let mut draw = Draw::streaming(seed);
        method(&mut draw.setup);
        gradients(&mut draw.setup);
        batches_of_steps(&mut draw.setup);
        training_on(&mut draw.setup);
        encoded_mean(&mut draw.setup);
        draw
    }

    /// The same under Streaming DiLoCo, whatever the seed says.
    #[must_use]
    pub fn streaming(seed: u64) -> Draw {
        let mut random = Random::new(seed, "random world");
        let mut setup = Setup::small(seed, 1 + random.below(5) as usize);
        peers(&mut random, &mut setup);
        terms(&mut random, &mut setup);
        links(&mut random, &mut setup);
        random_faults(&mut random, &mut setup);
        slow_links(&mut setup);
        a_byzantine_peer(&mut setup);
        a_faulty_cpu(&mut setup);
        setup.manifest.stop_at = Some(8 * 6 * setup.peers.len() as u64 * 12);
        let mut commands = commands(&mut random, &setup);
        elections(&mut setup, &mut commands);
        surroundings(&mut setup);
        Draw { setup, commands, everybody: false }
    }

    /// When the last fault has happened.
    #[must_use]
    pub fn faults_end(&self) -> Time {
        let last = self.setup.faults.iter().map(|(at, _)| *at).max();
        last.into_iter().fold(growing(&self.setup, FAULTS), Time::max)
    }
}

fn at(millis: u64) -> Time {
    Time(Span::millis(millis).0)
}

fn peers(random: &mut Random, setup: &mut Setup) {
    for _ in 0..random.below(3) {
        let start = at(random.below(8_000));
        let peer = if random.chance(700) { PeerSetup::contributor() } else { PeerSetup::follower() };
        setup.peers.push(PeerSetup { start, ..peer });
    }
    if random.chance(100) {
        let boaster = random.below(setup.peers.len() as u64) as usize;
        setup.peers[boaster].lie = Some(Lie::Boasts);
    }
    for peer in &mut setup.peers {
        peer.step = Span::millis(50 + random.below(200));
        peer.options.keep_history = random.chance(500);
        peer.options.checkpoint_every = 1 + random.below(4) as u32;
    }
}

fn terms(random: &mut Random, setup: &mut Setup) {
    setup.manifest.snapshot_every = [2, 4, 16, 1_000][random.below(4) as usize];
    setup.quorum = [QuorumRule::TwoThirds, QuorumRule::Majority][usize::from(random.chance(250))];
    setup.manifest.max_lag = 1 + random.below(5) as u32;
    setup.manifest.max_contributors = [2, 64, 64][random.below(3) as usize];
    setup.method().max_overrun =
        [Overrun::Strict, Overrun::Slot, Overrun::Steps(3)][random.below(3) as usize];
    setup.method().tau = 1 + random.below(3) as u32;
    if random.chance(300) {
        let slot_time = Span::millis(600 + random.below(600));
        setup.manifest.pacing = Pacing::Proportional { slot_time, minimum: 1, maximum: 12 };
    }
}

fn links(random: &mut Random, setup: &mut Setup) {
    setup.link = Link {
        latency: Span::millis(1 + random.below(60)),
        jitter: Span::millis(random.below(150)),
        loss: random.below(120) as u32,
        bandwidth: random.chance(300).then_some(3_000),
        ..Link::default()
    };
}

/// Varies the machines and their connections.
fn surroundings(setup: &mut Setup) {
    for vary in [detection, spared_disks, copies, reach, spells, clocks, full_disks] {
        vary(setup);
    }
}

/// Failure detection is either as slow as in `node`, or fast.
fn detection(setup: &mut Setup) {
    let mut random = Random::new(setup.seed, "detection");
    if random.chance(500) {
        setup.detection = Span::seconds(2);
    }
}

/// The daily write budget may be small.
fn spared_disks(setup: &mut Setup) {
    let mut random = Random::new(setup.seed, "writes");
    if random.chance(200) {
        for peer in &mut setup.peers {
            peer.options.writes_per_day = 200_000 + random.below(2_000_000);
        }
    }
}

/// Messages may arrive twice.
fn copies(setup: &mut Setup) {
    let mut random = Random::new(setup.seed, "copies of messages");
    if random.chance(200) {
        setup.link.duplicated = 1 + random.below(400) as u32;
    }
}

fn random_faults(random: &mut Random, setup: &mut Setup) {
    let (seed, count) = (setup.seed, setup.peers.len());
    let (cuts, parts) = (random.below(8) as usize, random.below(4) as usize);
    setup.faults = faults::crashes(seed, count, cuts, FAULTS, Span::seconds(6));
    setup.faults.extend(faults::partitions(seed, count, parts, FAULTS, PARTITION));
    setup.faults.push((FAULTS, Fault::Loss(0)));
    let moment = |random: &mut Random, end: u64| Time(random.below(end / 1_000) * 1_000);
    if random.chance(250) {
        let peer = random.below(count as u64) as usize;
        setup.faults.push((moment(random, FAULTS.0), Fault::Flip { peer, seed }));
        // Where it is needed for the snapshot that it waits for, only its user can help.
        if spare(setup, peer) && Random::new(seed, "unreadable").chance(300) {
            setup.faults.push((at(0), Fault::Unreadable { peer }));
        }
    }
    let peer = random.below(count as u64) as usize;
    // If every voter is needed, one that comes back with an older folder must learn its statements from
    // the others, which may have missed them. With a majority quorum, those that know may be absent.
    if spare(setup, peer) && random.chance(300) {
        let copied = moment(random, FAULTS.0 / 2);
        let restored = copied + Span(moment(random, FAULTS.0 / 2).0);
        let down = random.span(Span::millis(1), Span::seconds(4));
        // Announcements are kept only in memory, so one is lost if all its receivers restart. A crash
        // may come some outputs after its scheduled time, and a bit flip restarts its peer.
        let forgets = |(at, fault): &(Time, Fault)| match fault {
            Fault::Crash { peer: other, .. } => *at + OUTPUTS >= copied && *other != peer,
            Fault::Flip { peer: other, .. } => *at >= copied && *other != peer,
            _ => false,
        };
        setup.faults.retain(|fault| !forgets(fault));
        // A statement is also lost if it reached no voter, or only voters that are unreachable when its
        // author comes back. So there are no partitions from the copy until the peer has asked.
        let asked = restored + down + Span::seconds(8);
        let parts = |(at, fault): &(Time, Fault)| {
            matches!(fault, Fault::Partition(_)) && *at + PARTITION >= copied && *at < asked
        };
        setup.faults.retain(|fault| !parts(fault));
        setup.faults.push((restored, Fault::Heal));
        // The others can spare only one of two such peers.
        let unreadable = |(_, fault): &(Time, Fault)| matches!(fault, Fault::Unreadable { .. });
        if !setup.faults.iter().any(unreadable) {
            setup.faults.push((copied, Fault::Copy { peer }));
            setup.faults.push((restored, Fault::Restore { peer, down }));
        }
    }
}

/// Peers may have slow home links, on which an update of 1.6 kB takes up to two seconds to upload.
fn slow_links(setup: &mut Setup) {
    let mut random = Random::new(setup.seed, "lines");
    if random.chance(200) {
        for peer in &mut setup.peers {
            let up = 800 + random.below(8_000);
            peer.access = Access { up: Some(up), down: Some(4 * up) };
        }
    }
}

/// Peers without a seat may be behind a NAT.
fn reach(setup: &mut Setup) {
    let mut random = Random::new(setup.seed, "reach");
    let kinds = [Reach::Dialable, Reach::BehindNat, Reach::RelayOnly, Reach::RelayOnly];
    if random.chance(200) {
        for peer in setup.peers.iter_mut().filter(|peer| !peer.seat) {
            peer.reach = kinds[random.below(kinds.len() as u64) as usize];
        }
    }
}

/// Machines may be uneven, and busy with something else for a while.
fn spells(setup: &mut Setup) {
    let mut random = Random::new(setup.seed, "spells");
    if !random.chance(200) {
        return;
    }
    for peer in 0..setup.peers.len() {
        setup.peers[peer].jitter = random.below(500) as u32;
        if random.chance(400) {
            let from = Time(random.below(FAULTS.0));
            let until = (from + random.span(Span::millis(1), Span::seconds(8))).min(FAULTS);
            let (factor, lasting) = (2 + random.below(15) as u32, until.since(from));
            setup.faults.push((growing(setup, from), Fault::Slow { peer, factor, lasting }));
        }
    }
}

/// Clocks may be fast or slow.
fn clocks(setup: &mut Setup) {
    let mut random = Random::new(setup.seed, "clocks");
    if random.chance(200) {
        setup.peers.iter_mut().for_each(|peer| peer.drift = random.below(1_001) as i32 - 500);
    }
}

/// Disks may be full for a while. If a peer comes back with an old copy, no other peer may be
/// unavailable.
fn full_disks(setup: &mut Setup) {
    let mut random = Random::new(setup.seed, "full disks");
    let copied = setup.faults.iter().any(|(_, fault)| matches!(fault, Fault::Restore { .. }));
    if !random.chance(200) || copied {
        return;
    }
    for _ in 0..1 + random.below(3) {
        let peer = random.below(setup.peers.len() as u64) as usize;
        let from = Time(random.below(FAULTS.0));
        let until = (from + random.span(Span::millis(1), Span::seconds(8))).min(FAULTS);
        let full = Fault::Full { peer, lasting: until.since(from) };
        setup.faults.push((growing(setup, from), full));
    }
}

/// Shifts a fault's time past the committee's growth, in an elected session.
fn growing(setup: &Setup, at: Time) -> Time {
    if setup.elected { at + GROWTH } else { at }
}

/// A peer without a seat may be Byzantine.
fn a_byzantine_peer(setup: &mut Setup) {
    let mut random = Random::new(setup.seed, "liars");
    let kinds = [Lie::Equivocates, Lie::StaleBase, Lie::Certifies];
    let lie = kinds[random.below(kinds.len() as u64) as usize];
    let contributes = |peer: &&mut PeerSetup| !may_vote(peer) && peer.lie.is_none();
    if let Some(peer) = setup.peers.iter_mut().find(contributes).filter(|_| random.chance(300)) {
        peer.lie = Some(lie);
    }
}

/// A peer that the others can do without may compute wrongly from some moment on, and halts then.
fn a_faulty_cpu(setup: &mut Setup) {
    let mut random = Random::new(setup.seed, "processors");
    let peer = random.below(setup.peers.len() as u64) as usize;
    let from = Time(random.below(FAULTS.0));
    let another = |fault: &Fault| matches!(fault, Fault::Restore { .. } | Fault::Unreadable { .. });
    let alone = !setup.faults.iter().any(|(_, fault)| another(fault));
    if random.chance(100) && alone && spare(setup, peer) {
        setup.faults.push((from, Fault::Miscompute { peer }));
    }
}

/// The committee may be elected, with a creator, candidates, and faults once there are voters.
fn elections(setup: &mut Setup, commands: &mut Vec<UserCommand>) {
    let mut random = Random::new(setup.seed, "elections");
    if !random.chance(80) {
        return;
    }
    let lied = setup.peers.iter().find_map(|peer| peer.lie);
    setup.elected = true;
    setup.quorum = QuorumRule::TwoThirds;
    setup.peers = vec![PeerSetup::default()];
    setup.peers.extend(vec![PeerSetup::candidate(); 4 + random.below(4) as usize]);
    setup.peers.extend(lied.map(|lie| PeerSetup { lie: Some(lie), ..PeerSetup::contributor() }));
    let count = setup.peers.len();
    for peer in &mut setup.peers {
        peer.step = Span::millis(50 + random.below(20));
    }
    setup.manifest.max_contributors = 64;
    setup.manifest.pacing = Pacing::Uniform;
    setup.manifest.stop_at = Some(8 * 6 * count as u64 * 130);
    let (cuts, parts) = (random.below(8) as usize, random.below(3) as usize);
    setup.faults = faults::crashes(setup.seed, count, cuts, FAULTS, Span::seconds(6));
    setup.faults.extend(faults::partitions(setup.seed, count, parts, FAULTS, PARTITION));
    setup.faults.push((FAULTS, Fault::Loss(0)));
    setup.faults = setup.faults.drain(..).map(|(at, fault)| (at + GROWTH, fault)).collect();
    commands.clear();
    if random.chance(300) {
        let at = FAULTS + Span::seconds(random.below(20));
        commands.push(UserCommand {
            at,
            peer: 1 + random.below(count as u64 - 1) as usize,
            command: Command::Leave,
        });
    }
}

/// Whether the others can decide without a peer, and have one among them that heard it.
fn spare(setup: &Setup, peer: usize) -> bool {
    let seats = setup.peers.iter().filter(|peer| peer.seat).count();
    (seats > 3 && setup.quorum == QuorumRule::TwoThirds) || !may_vote(&setup.peers[peer])
}

fn may_vote(peer: &PeerSetup) -> bool {
    peer.seat || peer.options.stand == Some(true)
}

fn commands(random: &mut Random, setup: &Setup) -> Vec<UserCommand> {
    let mut commands = Vec::new();
    let mut give = |at, peer, command| commands.push(UserCommand { at, peer, command });
    let last = setup.peers.len() - 1;
    if random.chance(400) {
        let peer = random.below(last as u64 + 1) as usize;
        let from = at(random.below(8_000));
        give(from, peer, Command::Pause);
        give(from + Span::seconds(3), peer, Command::Resume);
    }
    if !may_vote(&setup.peers[last]) && random.chance(400) {
        let command = if random.chance(500) { Command::Leave } else { Command::Finish };
        give(at(random.below(15_000)), last, command);
    }
    commands
}
