//! Runs a session's store on its own thread, in the order of the session's outputs.
//!
//! A full disk blocks all later records. The write is retried until there is space, and
//! `StoreThread::trouble` reports the error in the meantime.

use std::collections::BTreeSet;
use std::thread::JoinHandle;
use std::time::Duration;

use driftless_protocol::Hash;
use driftless_protocol::agreed::block::Height;
use driftless_protocol::session::event::{Record, Recovered};
use tokio::sync::{mpsc, oneshot, watch};

use crate::store::{SessionStore, StoreError};

/// Jobs that wait for the disk.
const QUEUE: usize = 256;
/// A full disk is tried again after this long.
const DISK_AGAIN: Duration = Duration::from_secs(1);
/// Number of retries between two garbage collections.
const SWEPT_AGAIN: u32 = 60;

enum Job {
    Persist { record: Box<Record>, sync: bool, done: oneshot::Sender<Result<(), StoreError>> },
    Forget(Vec<Hash>),
    Retain(Height),
    Reload(oneshot::Sender<Result<Recovered, StoreError>>),
}

/// Which blobs garbage collection must keep.
#[derive(Debug, Clone)]
pub struct Sweep {
    /// Blobs that the manifest names.
    pub pinned: BTreeSet<Hash>,
    /// Younger ones may belong to slots that are open.
    pub grace: Duration,
}

/// Writes records down in order.
pub struct StoreThread {
    jobs: Option<mpsc::Sender<Job>>,
    trouble: watch::Receiver<Option<String>>,
    thread: Option<JoinHandle<()>>,
}

impl StoreThread {
    /// Moves the store to its thread.
    pub(crate) fn start(store: SessionStore, sweep: Sweep) -> std::io::Result<StoreThread> {
        let (jobs, receiver) = mpsc::channel(QUEUE);
        let (reported, trouble) = watch::channel(None);
        let writer = Writer { store, sweep, jobs: receiver, trouble: reported, failed: None };
        let thread = std::thread::Builder::new().name("store".into()).spawn(move || writer.run())?;
        Ok(StoreThread { jobs: Some(jobs), trouble, thread: Some(thread) })
    }

    /// Why nothing can be written at present, if so.
    pub(crate) fn trouble(&self) -> watch::Receiver<Option<String>> {
        self.trouble.clone()
    }

    /// Persists a record; with `sync` it is durable on return. Without, it returns immediately, and an error
    /// is returned by the next synced record.
    pub(crate) fn persist(
        &self,
        record: Record,
        sync: bool,
    ) -> impl Future<Output = Result<(), StoreError>> + use<> {
        let jobs = self.jobs.clone();
        async move {
            let (done, answer) = oneshot::channel();
            let job = Job::Persist { record: Box::new(record), sync, done };
            jobs.ok_or_else(stopped)?.send(job).await.map_err(|_| stopped())?;
            if sync { answer.await.map_err(|_| stopped())? } else { Ok(()) }
        }
    }

    /// Snapshots below `from` may go with the next.
    pub(crate) async fn retain(&self, from: Height) {
        if let Some(jobs) = &self.jobs {
            let _ = jobs.send(Job::Retain(from)).await;
        }
    }

    /// Reads back what a restart would find.
    pub(crate) fn reload(&self) -> impl Future<Output = Result<Recovered, StoreError>> + use<> {
        let jobs = self.jobs.clone();
        async move {
            let (done, answer) = oneshot::channel();
            jobs.ok_or_else(stopped)?.send(Job::Reload(done)).await.map_err(|_| stopped())?;
            answer.await.map_err(|_| stopped())?
        }
    }

    /// Schedules blobs for deletion.
    pub(crate) async fn forget(&self, roots: Vec<Hash>) {
        if let Some(jobs) = &self.jobs {
            let _ = jobs.send(Job::Forget(roots)).await;
        }
    }

    /// Writes out what is buffered and ends the thread.
    pub(crate) async fn close(mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take() {
            let _ = tokio::task::spawn_blocking(move || thread.join()).await;
        }
    }
}

fn stopped() -> StoreError {
    StoreError::Io { path: "store".into(), source: std::io::Error::other("the storage thread has exited") }
}

/// What the thread works with.
struct Writer {
    store: SessionStore,
    sweep: Sweep,
    jobs: mpsc::Receiver<Job>,
    trouble: watch::Sender<Option<String>>,
    /// The error of an unsynced record, to be returned with the next one.
    failed: Option<StoreError>,
}

impl Writer {
    fn run(mut self) {
        while let Some(job) = self.jobs.blocking_recv() {
            match job {
                Job::Persist { record, sync, done } => {
                    let written = self.persist(&record, sync);
                    let fine = written.is_ok();
                    if !sync {
                        self.failed = self.failed.take().or(written.err());
                    } else {
                        let _ = done.send(written);
                    }
                    if fine && matches!(*record, Record::Snapshot(_)) {
                        self.sweep();
                    }
                }
                Job::Retain(from) => self.store.retain_from(from),
                Job::Reload(done) => {
                    let _ = done.send(self.insist(SessionStore::reload));
                }
                Job::Forget(mut roots) => {
                    // A contribution may be identical to a blob that the manifest names.
                    roots.retain(|root| !self.sweep.pinned.contains(root));
                    if let Err(error) = self.store.forget(&roots) {
                        tracing::warn!(%error, "cannot delete old blobs");
                    }
                }
            }
        }
        if let Err(error) = self.failed.map_or_else(|| self.store.close(), Err) {
            tracing::warn!(%error, "the store did not close cleanly");
        }
    }

    fn persist(&mut self, record: &Record, sync: bool) -> Result<(), StoreError> {
        match self.failed.take() {
            Some(error) => Err(error),
            None => self.insist(|store| store.persist(record, sync)),
        }
    }

    /// Retries until there is space or the session ends. Garbage collection frees space as blobs grow old
    /// enough.
    fn insist<T>(
        &mut self,
        mut write: impl FnMut(&mut SessionStore) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut attempts = 0u32;
        loop {
            match write(&mut self.store) {
                Err(error) if error.is_full() && !self.jobs.is_closed() => {
                    self.set_trouble(Some(error.to_string()));
                    if attempts.is_multiple_of(SWEPT_AGAIN) {
                        self.sweep();
                    }
                    attempts = attempts.wrapping_add(1);
                    std::thread::sleep(DISK_AGAIN);
                }
                written => {
                    self.set_trouble(None);
                    return written;
                }
            }
        }
    }

    fn set_trouble(&self, trouble: Option<String>) {
        self.trouble.send_if_modified(|reported| {
            let changed = reported.is_some() != trouble.is_some();
            *reported = trouble;
            changed
        });
    }

    /// Collects garbage. With a kept history this happens only at startup, because it reads the whole chain.
    fn sweep(&self) {
        if self.store.keeps_history() {
            return;
        }
        if let Err(error) = self.store.sweep(&self.sweep.pinned, self.sweep.grace) {
            tracing::warn!(%error, "cannot delete unreferenced blobs");
        }
    }
}
