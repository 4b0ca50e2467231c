//! The contents of blobs, which all simulated disks share. The older ones move to temporary files, since the updates of a long
//! run do not fit into memory.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// The bytes of the latest blobs that stay in memory.
const MAX_RESIDENT: usize = 128 << 20;
/// A new file begins at this length, so that the space of forgotten blobs is freed.
const MAX_FILE: u64 = 1 << 30;
/// Moving a shorter blob would save little.
const MIN_MOVED: usize = 4096;

#[derive(Debug)]
enum Place {
    Memory { bytes: Arc<[u8]>, is_queued: bool },
    File { file: Arc<Mutex<File>>, offset: u64 },
}

/// A handle to a blob's bytes.
#[derive(Debug, Clone)]
pub(crate) struct Blob {
    pub length: usize,
    place: Arc<Mutex<Place>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Blob {
    pub(crate) fn new(bytes: Arc<[u8]>) -> Blob {
        Blob { length: bytes.len(), place: Arc::new(Mutex::new(Place::Memory { bytes, is_queued: false })) }
    }

    /// # Panics
    /// If its temporary file cannot be read, which must not pass for a fault in the simulation.
    pub(crate) fn bytes(&self) -> Arc<[u8]> {
        match &*lock(&self.place) {
            Place::Memory { bytes, .. } => bytes.clone(),
            Place::File { file, offset } => {
                let (mut file, mut bytes) = (lock(file), vec![0; self.length]);
                let read = file.seek(SeekFrom::Start(*offset)).and_then(|_| file.read_exact(&mut bytes));
                read.expect("cannot read an update from its temporary file");
                bytes.into()
            }
        }
    }
}

/// The blobs in memory, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Resident {
    queue: VecDeque<(Weak<Mutex<Place>>, usize)>,
    bytes: usize,
    file: Option<Arc<Mutex<File>>>,
}

impl Resident {
    /// Adds a blob unless it is known, and moves the oldest ones out of memory.
    pub(crate) fn add(&mut self, blob: &Blob) {
        if blob.length >= MIN_MOVED
            && let Place::Memory { is_queued, .. } = &mut *lock(&blob.place)
            && !std::mem::replace(is_queued, true)
        {
            self.queue.push_back((Arc::downgrade(&blob.place), blob.length));
            self.bytes += blob.length;
        }
        self.shrink_to(MAX_RESIDENT);
    }

    fn shrink_to(&mut self, most: usize) {
        while self.bytes > most
            && let Some((place, length)) = self.queue.pop_front()
        {
            self.bytes -= length;
            if let Some(place) = place.upgrade() {
                // A blob that cannot be written stays in memory.
                let _ = self.move_out(&mut lock(&place));
            }
        }
    }

    fn move_out(&mut self, place: &mut Place) -> io::Result<()> {
        let Place::Memory { bytes, .. } = place else { return Ok(()) };
        let file = match self.file.take() {
            Some(file) => file,
            None => Arc::new(Mutex::new(tempfile::tempfile()?)),
        };
        let offset = lock(&file).seek(SeekFrom::End(0))?;
        lock(&file).write_all(bytes)?;
        self.file = (offset < MAX_FILE).then(|| file.clone());
        *place = Place::File { file, offset };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_blobs_leave_memory_and_keep_their_bytes() {
        let contents =
            [1, 2, 3, 4].map(|value: u8| Arc::<[u8]>::from(vec![value; 5000 + usize::from(value)]));
        let (blobs, mut resident) = (contents.clone().map(Blob::new), Resident::default());
        for blob in blobs.iter().flat_map(|blob| [blob, blob]) {
            resident.add(blob);
            resident.shrink_to(6000);
            assert_eq!(blobs[0].bytes(), contents[0]);
        }
        assert_eq!(contents.each_ref().map(Arc::strong_count), [1, 1, 1, 2]);
        assert_eq!(blobs.map(|blob| blob.bytes()), contents);
    }
}
