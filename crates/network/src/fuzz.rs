//! The bodies of this crate's fuzz targets (see `fuzz/`). Each panics if a parser breaks its contract on the given bytes.
//!
//! They live here so that every test run compiles and exercises them.

use futures::FutureExt;

use crate::blobs::wire::{Get, Push};
use crate::control::frame::{frame, read_frame, shorten};
use crate::directory;

const LIMIT: usize = 1 << 10;

/// A stream yields only frames within the limit, and the same frames after they were written again.
pub fn frames(data: &[u8]) {
    let read = |mut stream: &[u8]| {
        let mut frames: Vec<(driftless_protocol::Hash, Vec<u8>)> = Vec::new();
        loop {
            let last = frames.last().map(|(session, _)| *session);
            match read_frame(&mut stream, last, LIMIT).now_or_never().expect("a slice never blocks") {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) | Err(_) => return frames,
            }
        }
    };
    let frames = read(data);
    assert!(frames.iter().all(|(_, payload)| payload.len() <= LIMIT));
    let whole: Vec<u8> = frames.iter().flat_map(|(session, payload)| frame(*session, payload)).collect();
    assert_eq!(read(&shorten(&whole, &mut None)), frames);
    let _ = directory::from_bytes(data);
}

/// The headers of blob transfers have exactly one encoding.
pub fn blob_headers(data: &[u8]) {
    let get = data.first_chunk().and_then(Get::decode).map(|get| get.encode());
    let push = data.first_chunk().and_then(Push::decode).map(|push| push.encode());
    assert!([get, push].iter().flatten().all(|header| data.starts_with(&header[1..])));
}

#[cfg(test)]
mod tests {
    use driftless_protocol::Hash;

    use super::*;

    #[test]
    fn the_targets_accept_valid_inputs_with_any_byte_changed() {
        let stream =
            [frame(Hash([1; 32]), b"one"), frame(Hash([1; 32]), b""), frame(Hash([2; 32]), b"two")].concat();
        let header = Get { root: Hash([3; 32]), len: 40_000, groups: 1..3 }.encode()[1..].to_vec();
        for valid in [shorten(&stream, &mut None), header] {
            for (at, byte) in (0..valid.len()).flat_map(|at| [0, 1, 0x80, 0xff].map(|byte| (at, byte))) {
                let mut changed = valid.clone();
                changed[at] = byte;
                frames(&changed);
                blob_headers(&changed);
            }
        }
    }
}
