//! The people of one session, and the servers that they can use.

use driftless_tests::hosts::{
    Conditions, Console, Families, HomeKind, Internet, Link, Person, Residence, Server,
};
use driftless_tests::peers::failure::Failure;

/// The index of the session's creator among the friends.
pub const CREATOR: usize = 0;
/// Steps that sleep leave the cores to other sessions. This flag is for tests, and nodes do not store it.
pub const PACE: &str = "--least-step 700000";

/// A person at home.
pub struct Friend {
    /// Every `new`, `join` and `run` so far.
    nodes: Vec<Console>,
    /// All other commands so far.
    commands: Vec<Console>,
    has_agreed_to_stun: bool,
    pub person: Person,
    pub residence: Residence,
}

impl Friend {
    /// The latest command that runs a node.
    pub fn node(&mut self) -> &mut Console {
        self.nodes.last_mut().expect("a node has been started")
    }
}

/// Friends on an internet of their own, with a STUN server and a public machine for a bootstrap node.
pub struct Friends {
    pub all: Vec<Friend>,
    bootstrap: Option<(Console, Person)>,
    bootstrap_link: Link,
    stun_link: Link,
    _stun: Server,
}

impl Friends {
    pub fn new(kinds: &[HomeKind], conditions: Option<Conditions>) -> Result<Friends, Failure> {
        let internet = Internet::build()?;
        let at_home = |kind: &HomeKind| {
            let residence = Residence::new(&internet, *kind, conditions)?;
            let person = Person::at(&residence.host.inside);
            Ok(Friend {
                nodes: Vec::new(),
                commands: Vec::new(),
                has_agreed_to_stun: false,
                person,
                residence,
            })
        };
        let all = kinds.iter().map(at_home).collect::<Result<_, Failure>>()?;
        let (bootstrap_link, stun_link) = (internet.link(Families::V4)?, internet.link(Families::V4)?);
        Ok(Friends { all, bootstrap: None, bootstrap_link, _stun: stun_link.serve_stun()?, stun_link })
    }

    /// Starts a friend's node with this command line.
    pub fn start_node(&mut self, who: usize, line: &str) -> Result<&mut Console, Failure> {
        let console = self.paste(who, line)?;
        self.all[who].nodes.push(console);
        Ok(self.all[who].node())
    }

    /// Runs a command of the creator beside its node, and returns the transcript. Fails if the command does.
    pub fn creator_runs(&mut self, line: &str) -> Result<String, Failure> {
        let mut console = self.paste(CREATOR, line)?;
        let result = console.succeeds().map(|()| console.transcript().to_owned());
        self.all[CREATOR].commands.push(console);
        result
    }

    /// Starts a bootstrap node on the public machine with this command line.
    pub fn start_bootstrap(&mut self, line: &str) -> Result<(), Failure> {
        let operator = Person::at(&self.bootstrap_link.end);
        let (console, _) = self.bootstrap.insert((operator.pastes(line)?, operator));
        console.until("--bootstrap").map(drop)
    }

    /// Starts a command line, with this internet's servers in place of those that it names.
    fn paste(&mut self, who: usize, line: &str) -> Result<Console, Failure> {
        self.check_contacts()?;
        let mut words: Vec<String> = line.split(' ').map(String::from).collect();
        for (flag, link) in [("--stun", &self.stun_link), ("--bootstrap", &self.bootstrap_link)] {
            if let Some(server) = words.iter_mut().skip_while(|word| *word != flag).nth(1) {
                *server = link.addresses()[0].to_string();
            }
        }
        self.all[who].has_agreed_to_stun |= line.contains("--stun");
        self.all[who].person.pastes(&words.join(" "))
    }

    /// Fails if a host has looked up a name, or has contacted a third party that its user did not agree to.
    pub fn check_contacts(&self) -> Result<(), Failure> {
        for (who, friend) in self.all.iter().enumerate() {
            let homes = self.all.iter().map(|friend| &friend.residence.home.link);
            let stun = friend.has_agreed_to_stun.then_some(&self.stun_link);
            let allowed: Vec<_> =
                homes.chain(stun).chain([&self.bootstrap_link]).filter_map(Link::ipv4).collect();
            if let Some(other) = friend.residence.contacted()?.iter().find(|ip| !allowed.contains(ip)) {
                return Failure::broken(format!("friend {who} contacted {other} unasked"));
            }
        }
        Ok(())
    }

    /// All commands with their output.
    pub fn transcripts(&mut self) -> String {
        let mut text = String::new();
        for (who, friend) in self.all.iter_mut().enumerate() {
            for console in friend.nodes.iter_mut().chain(&mut friend.commands) {
                text += &format!("\nfriend {who} {}", console.transcript());
            }
        }
        text + self.bootstrap.as_mut().map_or("", |(console, _)| console.transcript())
    }
}
