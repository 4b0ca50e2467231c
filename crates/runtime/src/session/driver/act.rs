//! Executes a session's outputs: storage, messages, transfers and compute commands.

use std::time::Duration;

use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::transition::CandidateJob;
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::threads::{Task, Threads};
use driftless_protocol::session::contribute::worker::Work;
use driftless_protocol::session::event::{Input, Output, Record, Recovered, Snapshot, least_rate, patience};
use driftless_protocol::session::message::Message;
use driftless_protocol::{Hash, PeerKey};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{Driver, DriverError};
use crate::session::node::genesis_state;
use crate::store::{StoreError, StoreReader};
use driftless_network::blobs::{DataPlane, Source};

impl Driver {
    pub(super) async fn act_on_outputs(&mut self) -> Result<(), DriverError> {
        while let Some(output) = self.session.poll_output() {
            self.act(output).await?;
        }
        Ok(())
    }

    /// Acts on one output; the barrier of `Persist` holds because outputs are acted on in order.
    async fn act(&mut self, output: Output) -> Result<(), DriverError> {
        match output {
            Output::Persist { record, sync } => {
                self.look_for_invited_in(&record).await?;
                match record {
                    Record::Snapshot(_) => self.store_credit().await,
                    // The blocks before that snapshot are skipped.
                    Record::Offer(_) => self.exchange.hurry(),
                    _ => {}
                }
                self.log_record(&record).await?;
                self.persist(record, sync).await?;
            }
            Output::Send { to, message: Message::HeldOut(signed) } => {
                self.share_held_out(&to, &signed.content)
            }
            Output::Send { to, message } => self.send(&to, &message),
            Output::Publish(message) => self.publish(&message),
            Output::Fetch { root, length, sources } => self.fetch(root, length, &sources),
            Output::Push { root, to, copies, within } => self.push(root, &to, copies, within),
            Output::Evaluate(job) => self.evaluate(job),
            Output::Assemble(job) => {
                let (reader, answers) = (self.parts.reader.clone(), self.answers.clone());
                tokio::task::spawn_blocking(move || {
                    let mut read = |root: &Hash| reader.page(root).map_err(|error| error.to_string());
                    let _ = answers.blocking_send(Input::Assembled(job.run(&mut read)));
                });
            }
            Output::Retain { from } => self.parts.store.retain(from).await,
            Output::Reload => self.reload(),
            Output::Work(work) => {
                if let Work::Evaluate { samples: Some(_), .. } = work {
                    self.validation_begins();
                }
                if matches!(work, Work::Evaluate { .. } | Work::Save) {
                    // These need memory of their own.
                    self.buffers = Default::default();
                }
                self.order(work).await?;
            }
            Output::Cancel(roots) => roots.iter().for_each(|root| self.cancel(root)),
            Output::Forget(roots) => self.parts.store.forget(roots).await,
            Output::Event(event) => {
                self.observe_loss(&event);
                self.report(event).await;
            }
            Output::Clipped(member) => self.count_clipped(member),
            Output::Finished(ending) => self.ended = Some(ending),
        }
        Ok(())
    }

    /// Persists a record. On a full disk this blocks, so the peer sends nothing further until there is space
    /// again.
    async fn persist(&mut self, record: Record, sync: bool) -> Result<(), DriverError> {
        let written = self.parts.store.persist(record, sync);
        tokio::pin!(written);
        let result = loop {
            tokio::select! {
                result = &mut written => break result,
                Ok(()) = self.trouble.changed() => self.store_trouble(),
            }
        };
        if let Err(error @ StoreError::WrongPage { .. }) = &result {
            // The snapshot is skipped, and the session repairs its state.
            self.feed(Input::StateDamaged(error.to_string()));
            return Ok(());
        }
        if let Err(StoreError::AlreadySigned { slot, .. }) = result {
            // Cannot happen while this store is the key's only one.
            tracing::error!(?slot, "this key has already signed a different contribution for this slot");
            return Err(StoreError::AlreadySigned { by: self.parts.control.key(), slot }.into());
        }
        Ok(result?)
    }

    fn reload(&self) {
        let (reloaded, reader) = (self.parts.store.reload(), self.parts.reader.clone());
        let (charter, answers) = (self.parts.charter.clone(), self.answers.clone());
        tokio::spawn(async move {
            let reloaded = match reloaded.await {
                Ok(recovered) => {
                    tokio::task::spawn_blocking(move || from_genesis(&charter, &reader, recovered))
                        .await
                        .unwrap_or_else(|error| Err(error.to_string()))
                }
                Err(error) => Err(error.to_string()),
            };
            let _ = answers.send(Input::Reloaded(reloaded.map(Box::new))).await;
        });
    }

    pub(super) fn send(&mut self, to: &[PeerKey], message: &Message) {
        if !self.log_message(message) {
            return;
        }
        let bytes = message.to_bytes();
        if matches!(message, Message::GetBlocks { .. } | Message::GetSnapshot { .. }) {
            to.iter().for_each(|peer| self.ask(*peer, bytes.clone()));
            return;
        }
        let session = self.session_id();
        // The session may still list peers that have been removed.
        for peer in to.iter().filter(|peer| self.parts.members.hears(peer)) {
            if let Err(error) = self.parts.control.send(session, *peer, bytes.clone()) {
                tracing::debug!(to = %peer.short(), %error, "cannot send a message");
            }
        }
    }

    /// Sends a request and feeds the reply to the session.
    fn ask(&self, peer: PeerKey, bytes: Vec<u8>) {
        let (control, answers, session) =
            (self.parts.control.clone(), self.answers.clone(), self.session_id());
        tokio::spawn(async move {
            let reply = match control.request(session, peer, bytes).await {
                Ok(reply) => Message::from_reply_bytes(&reply).map_err(|error| error.to_string()),
                Err(error) => Err(error.to_string()),
            };
            match reply {
                Ok(message) => {
                    let _ = answers.send(Input::Message { from: peer, message }).await;
                }
                Err(error) => tracing::debug!(of = %peer.short(), error, "a request failed"),
            }
        });
    }

    fn fetch(&mut self, root: Hash, length: u64, sources: &[PeerKey]) {
        let sources: Vec<Source> = sources.iter().map(|peer| self.source(*peer)).collect();
        let (plane, answers) = (self.parts.plane.clone(), self.answers.clone());
        let held = self.parts.reader.has_blob(&root) || self.parts.reader.pages().contains(&root);
        let least_rate = least_rate(self.parts.charter.manifest.slowest_link);
        let fetch = tokio::spawn(async move {
            let input = match held {
                true => Input::BlobStored(root),
                false => match plane.fetch_expecting(root, length, sources, least_rate).await {
                    Ok(_) => Input::BlobStored(root),
                    Err(error) => {
                        tracing::debug!(%error, "cannot fetch a blob");
                        Input::BlobFailed(root)
                    }
                },
            };
            let _ = answers.send(input).await;
        });
        self.fetches.retain(|_, fetch| !fetch.is_finished());
        self.fetches.insert(root, fetch.abort_handle());
    }

    fn push(&mut self, root: Hash, to: &[PeerKey], copies: usize, within: Span) {
        let within = Duration::from_micros(within.0);
        let candidates = self.push_targets(to, copies);
        let (plane, answers) = (self.parts.plane.clone(), self.answers.clone());
        let push = tokio::spawn(async move {
            let to = push_copies(plane, root, candidates, copies, within).await;
            let _ = answers.send(Input::Pushed { root, to }).await;
        });
        self.pushes.retain(|_, push| !push.is_finished());
        self.pushes.insert(root, push.abort_handle());
    }

    /// Aborts all transfers of one blob.
    fn cancel(&mut self, root: &Hash) {
        let (fetch, push) = (self.fetches.remove(root), self.pushes.remove(root));
        fetch.into_iter().chain(push).for_each(|transfer| transfer.abort());
    }

    fn evaluate(&self, job: CandidateJob) {
        let job =
            job.on(Threads { count: self.parts.threads, run: in_parallel }).reusing(self.buffers.clone());
        let (reader, answers) = (self.parts.reader.clone(), self.answers.clone());
        tokio::task::spawn_blocking(move || {
            let id = job.id;
            let mut read = |root: &Hash| reader.blob(root).map_err(|error| error.to_string());
            let result = job.compute(&mut read);
            let _ = answers.blocking_send(Input::Candidate { id, result });
        });
    }
}

fn in_parallel(tasks: Vec<Task<'_>>) {
    std::thread::scope(|scope| tasks.into_iter().for_each(|task| drop(scope.spawn(task))));
}

/// What was recovered, with the genesis state where there is no snapshot.
fn from_genesis(
    charter: &Charter,
    reader: &StoreReader,
    mut recovered: Recovered,
) -> Result<Recovered, String> {
    if recovered.snapshot.is_none() {
        let state = genesis_state(charter, |root| reader.page(root).map_err(|error| error.to_string()));
        let state = state.map_err(|error| error.to_string())?;
        recovered.snapshot = Some(Snapshot { block: None, state });
    }
    Ok(recovered)
}

/// Pushes to candidates, `copies` at a time, until that many hold the blob or none is left. One copy is
/// enough if the others are slow; those pushes continue after the announcement.
async fn push_copies(
    plane: DataPlane,
    root: Hash,
    candidates: Vec<Source>,
    copies: usize,
    within: Duration,
) -> Vec<PeerKey> {
    let mut left = candidates.into_iter();
    let mut running = JoinSet::new();
    let mut held = Vec::new();
    let begun = Instant::now();
    let over = tokio::time::sleep_until(begun);
    tokio::pin!(over);
    loop {
        while running.len() + held.len() < copies
            && let Some(source) = left.next()
        {
            let plane = plane.clone();
            running.spawn(async move {
                let pushed = tokio::time::timeout(within, plane.push(root, &source)).await;
                matches!(pushed, Ok(Ok(_))).then_some(source.peer)
            });
        }
        tokio::select! {
            done = running.join_next() => match done {
                Some(done) => {
                    let is_first = held.is_empty();
                    held.extend(done.ok().flatten());
                    if is_first {
                        let first = Span(begun.elapsed().as_micros() as u64);
                        over.as_mut().reset(begun + Duration::from_micros(patience(first).0));
                    }
                }
                None => return held,
            },
            () = &mut over, if !held.is_empty() => {
                running.detach_all();
                return held;
            }
        }
    }
}
