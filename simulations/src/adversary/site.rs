//! An honest site: the product's session and worker, with a driver that answers every request at once.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::basics::identity::{Hash, PeerKey, Signer};
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::session::contribute::worker::{WorkDone, Worker};
use driftless_protocol::session::event::{Input, Output, Record, Recovered};
use driftless_protocol::session::message::{Message, Statements};
use driftless_protocol::session::{Options, Session};

use crate::engine::{Landscape, StandIn};
use crate::random::Random;

/// Every blob that any site has made.
pub(super) type Blobs = BTreeMap<Hash, Vec<u8>>;

pub(super) fn read(blobs: &Blobs, root: &Hash) -> Result<Vec<u8>, String> {
    blobs.get(root).cloned().ok_or_else(|| "no peer has made this blob".into())
}

pub(super) struct Site {
    pub signer: Signer,
    pub session: Session,
    /// The hash of its latest update before masking. Only the checker may look at it.
    pub update: Hash,
    worker: Worker<StandIn>,
    coordinator: PeerKey,
    now: Time,
}

impl Site {
    pub(super) fn new(
        charter: &Arc<Charter>,
        signer: Signer,
        coordinator: PeerKey,
        landscape: Landscape,
    ) -> Site {
        let worker = Worker::new(StandIn::new(charter, landscape, None), charter);
        let (now, options, genesis) = (Time(0), Options::default(), || charter.genesis_state());
        let mut session = Session::restore(
            now,
            charter.clone(),
            signer.clone(),
            options,
            genesis,
            Recovered::default(),
            true,
        );
        session.seed_round_keys(Random::key(0, &format!("round keys of {}", signer.key())));
        session.handle_input(now, Input::Connected(coordinator));
        let worker = worker.expect("the stand-in has the session's tensors");
        Site { signer, session, update: Hash::default(), worker, coordinator, now }
    }

    /// Gives the site a message from the coordinator. Returns everything that it sends until it has to wait.
    pub(super) fn receive(&mut self, message: Message, blobs: &mut Blobs) -> Vec<Message> {
        let from = self.coordinator;
        let (mut inputs, mut sent) = (VecDeque::from([Input::Message { from, message }]), Vec::new());
        while let Some(input) = inputs.pop_front() {
            self.now += Span::millis(1);
            self.session.handle_input(self.now, input);
            while let Some(output) = self.session.poll_output() {
                match output {
                    Output::Send { message: Message::GetStatements, .. } => {
                        let statements =
                            Statements { head: self.session.chain_end(), ..Statements::default() };
                        inputs.push_back(Input::Message {
                            from,
                            message: Message::Statements(statements.into()),
                        });
                    }
                    Output::Send { message, .. } => sent.push(message),
                    output => inputs.extend(self.answer(output, blobs)),
                }
            }
        }
        sent
    }

    fn answer(&mut self, output: Output, blobs: &mut Blobs) -> Option<Input> {
        match output {
            Output::Persist { record: Record::Blob { root, bytes }, .. } => {
                blobs.insert(root, bytes);
                None
            }
            Output::Fetch { root, .. } => Some(Input::BlobStored(root)),
            Output::Push { root, .. } => Some(Input::Pushed { root, to: vec![self.coordinator] }),
            Output::Evaluate(job) => {
                Some(Input::Candidate { id: job.id, result: job.compute(&mut |root| read(blobs, root)) })
            }
            Output::Work(work) => {
                let done = self.worker.execute(work);
                if let WorkDone::Encoded { bytes, .. } = &done {
                    self.update = Hash::of(bytes);
                }
                Some(Input::WorkDone(done))
            }
            _ => None,
        }
    }
}
