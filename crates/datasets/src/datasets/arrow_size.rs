//! Adds up the sizes that an Arrow file declares, before its reader allocates them.

use std::io::{self, Read, Seek, SeekFrom};

/// The bytes of all buffers after decompression. Fails if a message does not lie within the file.
pub(super) fn decompressed(file: &mut (impl Read + Seek), is_feather: bool) -> io::Result<u64> {
    let len = file.seek(SeekFrom::End(0))?;
    let (mut file, mut total) = (Bounded { file, len }, 0_u64);
    if !is_feather {
        let mut at = 0;
        while let Some((bytes, next)) = file.message(at)? {
            (total, at) = (total.saturating_add(bytes), next);
        }
        return Ok(total);
    }
    // The footer's length and six letters end the file.
    let end = len.checked_sub(10).ok_or_else(outside)?;
    let footer = u32::from_le_bytes(file.array(end)?).into();
    let footer = file.bytes(end.checked_sub(footer).ok_or_else(outside)?, footer)?;
    let footer = arrow_ipc::root_as_footer(&footer).map_err(|error| io::Error::other(error.to_string()))?;
    for block in [footer.dictionaries(), footer.recordBatches()].into_iter().flatten().flatten() {
        let (bytes, next) = file.message(block.offset() as u64)?.ok_or_else(outside)?;
        let declared =
            i128::from(block.offset()) + i128::from(block.metaDataLength()) + i128::from(block.bodyLength());
        if block.metaDataLength() < 0 || block.bodyLength() < 0 || declared != i128::from(next) {
            return Err(outside());
        }
        total = total.saturating_add(bytes);
    }
    Ok(total)
}

fn outside() -> io::Error {
    io::Error::other("a position or a length in it is wrong")
}

struct Bounded<F> {
    file: F,
    len: u64,
}

impl<F: Read + Seek> Bounded<F> {
    fn end_of(&self, at: u64, count: u64) -> io::Result<u64> {
        at.checked_add(count).filter(|end| *end <= self.len).ok_or_else(outside)
    }

    fn bytes(&mut self, at: u64, count: u64) -> io::Result<Vec<u8>> {
        self.end_of(at, count)?;
        let mut bytes = vec![0; count as usize];
        self.file.seek(SeekFrom::Start(at))?;
        self.file.read_exact(&mut bytes).map(|()| bytes)
    }

    fn array<const N: usize>(&mut self, at: u64) -> io::Result<[u8; N]> {
        self.bytes(at, N as u64)?.try_into().map_err(|_| outside())
    }

    /// The decompressed bytes of the message at a position, and where it ends. `None` is the end of a stream.
    fn message(&mut self, at: u64) -> io::Result<Option<(u64, u64)>> {
        // Files from before Arrow 0.15 lack this marker.
        let at = if self.array(at)? == [0xff; 4] { at + 4 } else { at };
        let len = u32::from_le_bytes(self.array(at)?).into();
        if len == 0 {
            return Ok(None);
        }
        let (metadata, body) = (self.bytes(at + 4, len)?, at + 4 + len);
        let message =
            arrow_ipc::root_as_message(&metadata).map_err(|error| io::Error::other(error.to_string()))?;
        let end = self.end_of(body, message.bodyLength() as u64)?;
        let batch = message
            .header_as_record_batch()
            .or(message.header_as_dictionary_batch().and_then(|one| one.data()));
        let (mut total, is_compressed) = (0_u64, batch.is_some_and(|batch| batch.compression().is_some()));
        for buffer in batch.and_then(|batch| batch.buffers()).into_iter().flatten() {
            let (start, mut bytes) = (self.end_of(body, buffer.offset() as u64)?, buffer.length() as u64);
            if self.end_of(start, bytes)? > end {
                return Err(outside());
            }
            if is_compressed && bytes >= 8 {
                // A negative length marks a buffer that was left as it is.
                bytes = u64::try_from(i64::from_le_bytes(self.array(start)?)).unwrap_or(bytes);
            }
            total = total.saturating_add(bytes);
        }
        Ok(Some((total, end)))
    }
}
