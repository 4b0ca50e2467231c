//! A data relay, which joins the tunnels of two peers that cannot connect to each other.
//!
//! The peers run their data plane's QUIC connection through it, so it sees only ciphertext and grants no access. Their
//! messages use a libp2p circuit, which is another stream: they do not wait for the relay's cap.

mod forward;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use driftless_protocol::PeerKey;
use tokio::sync::mpsc;
use tokio::task::{Id, JoinSet};

use self::forward::Cap;
use crate::bandwidth::Rate;
use crate::control::tunnel::{Carrier, MAX_RELAYED_PER_PEER, RelayRequest, Switchboard};
use crate::control::{Control, ControlConfig, ControlError, ControlEvent};
use crate::permits::{Origin, is_free};

/// Tunnels that are relayed at a time.
const MAX_TUNNELS: usize = 256;
/// Requests that wait for a decision. Further ones are refused.
const MAX_REQUESTS: usize = 64;

/// What a data relay carries.
#[derive(Debug, Clone)]
pub struct DataRelay {
    cap: Rate,
    peers: BTreeSet<PeerKey>,
}

/// A relayed tunnel, as the limits count it.
struct Pair {
    ends: [PeerKey; 2],
    /// Where it was asked for.
    origin: Origin,
}

impl DataRelay {
    /// A relay that sends at most `cap` for all tunnels together. Unless `peers` is empty, one end of each tunnel must be among them.
    pub fn new(cap: Rate, peers: impl IntoIterator<Item = PeerKey>) -> DataRelay {
        DataRelay { cap, peers: peers.into_iter().collect() }
    }

    /// Starts a control plane that relays data until [`Control::shutdown`]. Fails if it cannot listen.
    pub async fn start(
        self,
        config: ControlConfig,
    ) -> Result<(Control, mpsc::Receiver<ControlEvent>), ControlError> {
        let (sender, requests) = mpsc::channel(MAX_REQUESTS);
        let (control, events) = Control::start_with(config, Switchboard::relaying_to(sender)).await?;
        tokio::spawn(self.run(control.clone(), requests));
        Ok((control, events))
    }

    async fn run(self, control: Control, mut requests: mpsc::Receiver<RelayRequest>) {
        let cap = Arc::new(Cap::new(self.cap));
        let (mut tasks, mut open) = (JoinSet::new(), HashMap::new());
        loop {
            let request = tokio::select! {
                Some(request) = requests.recv() => request,
                () = control.stopped() => return,
            };
            while let Some(ended) = tasks.try_join_next_with_id() {
                open.remove(&ended.map_or_else(|error| error.id(), |(task, ())| task));
            }
            let RelayRequest { from, session, to } = request;
            let pair = Pair { ends: [from.peer, to], origin: Origin::of(from.remote) };
            let in_session = control.sessions().await.remove(&session).unwrap_or_default();
            match self.admit(&pair, &in_session, &open, &control) {
                Ok(carrier) => {
                    let cap = cap.clone();
                    let task = tasks.spawn(async move {
                        if let Some(to) = carrier.open(session).await {
                            forward::both_ways(from.stream, to.stream, &cap).await;
                        }
                    });
                    open.insert(task.id(), pair);
                }
                Err(reason) => {
                    tracing::info!(%session, from = %from.peer, %to, "not relaying data: {reason}")
                }
            }
        }
    }

    /// The connection that leads to the pair's second peer, or the reason for refusing.
    fn admit(
        &self,
        pair: &Pair,
        in_session: &[PeerKey],
        open: &HashMap<Id, Pair>,
        control: &Control,
    ) -> Result<Carrier, &'static str> {
        // A joiner downloads the session's files before it subscribes to the topic, so one end is enough.
        if !pair.ends.iter().any(|end| in_session.contains(end)) {
            return Err("neither peer runs this session");
        }
        if !self.peers.is_empty() && !pair.ends.iter().any(|end| self.peers.contains(end)) {
            return Err("the operator has listed neither peer");
        }
        if !has_room(open.values(), pair) {
            return Err("too many tunnels are open");
        }
        control.switchboard().carrier(&pair.ends[1]).ok_or("the other peer is not connected")
    }
}

/// Whether one more tunnel fits, in total and at each of its ends. No address gets more than half of either limit.
fn has_room<'a>(open: impl Iterator<Item = &'a Pair> + Clone, new: &Pair) -> bool {
    let has_room_at = |end| {
        let taken = open.clone().filter(|pair| pair.ends.contains(end));
        is_free(MAX_RELAYED_PER_PEER, taken.map(|pair| pair.origin), new.origin)
    };
    new.ends.iter().all(has_room_at) && is_free(MAX_TUNNELS, open.map(|pair| pair.origin), new.origin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_gets_half_of_a_peers_tunnels_and_half_of_all() {
        let pair = |from, to, host| Pair {
            ends: [PeerKey([from; 32]), PeerKey([to; 32])],
            origin: Origin::of(Some([192, 0, 2, host].into())),
        };
        let to_one: Vec<Pair> = (1..=16).map(|from| pair(from, 0, 1)).collect();
        let to_many: Vec<Pair> = (1..=128).map(|from| pair(from, from + 1, 1)).collect();
        for open in [to_one, to_many] {
            assert!(has_room(open[1..].iter(), &pair(200, 0, 1)));
            assert!(!has_room(open.iter(), &pair(200, 0, 1)));
            assert!(has_room(open.iter(), &pair(200, 0, 2)));
        }
    }
}
