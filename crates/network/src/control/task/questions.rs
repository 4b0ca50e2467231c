//! Queues incoming requests until they get a permit, with separate capacity for members and non-members.

use std::collections::{HashMap, VecDeque};

use driftless_protocol::{Hash, PeerKey};
use libp2p::request_response::{InboundRequestId, ResponseChannel};

use crate::control::config::Limits;
use crate::permits::{Applicant, has_permit};

/// The number of requests that may wait per permit.
const WAITING: usize = 4;

/// Another peer's request. Dropping it declines it.
#[derive(Debug)]
pub(super) struct Incoming {
    pub id: InboundRequestId,
    pub from: PeerKey,
    pub applicant: Applicant,
    pub session: Hash,
    pub bytes: Vec<u8>,
    pub channel: ResponseChannel<Vec<u8>>,
}

/// The incoming requests.
#[derive(Default)]
pub(super) struct IncomingQueue {
    answering: HashMap<InboundRequestId, (PeerKey, Applicant)>,
    waiting: VecDeque<Incoming>,
}

impl IncomingQueue {
    /// Queues a request, unless too many are waiting.
    pub(super) fn take(&mut self, question: Incoming, limits: &Limits) {
        let waiting = self.waiting.iter().map(|other| (other.from, other.applicant));
        let of_peer = self.answering.values().copied().chain(waiting.clone());
        let of_peer = of_peer.filter(|(peer, _)| *peer == question.from).count();
        let waiting = waiting.map(|(_, applicant)| applicant);
        if of_peer < limits.serving_per_peer
            && has_permit(WAITING * limits.serving, waiting, question.applicant)
        {
            self.waiting.push_back(question);
        }
    }

    /// The next request to answer. It holds its permit until it is `done`.
    pub(super) fn next(&mut self, limits: &Limits) -> Option<Incoming> {
        let answering = self.answering.values().map(|(_, applicant)| *applicant);
        let finds_permit =
            |question: &Incoming| has_permit(limits.serving, answering.clone(), question.applicant);
        let next = self.waiting.iter().position(finds_permit)?;
        let question = self.waiting.remove(next)?;
        self.answering.insert(question.id, (question.from, question.applicant));
        Some(question)
    }

    /// A request was answered or failed.
    pub(super) fn done(&mut self, id: &InboundRequestId) {
        self.answering.remove(id);
        self.waiting.retain(|question| question.id != *id);
    }
}
