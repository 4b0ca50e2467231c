//! How a file's bytes become text.

use std::io::Read;

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use serde::{Deserialize, Serialize};

/// Bytes that an encoding is guessed from.
const GUESSED_FROM: u64 = 1 << 24;

/// The encoding of a text that has no byte order mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TextEncoding(pub(crate) &'static Encoding);

impl Default for TextEncoding {
    fn default() -> TextEncoding {
        TextEncoding(UTF_8)
    }
}

impl std::str::FromStr for TextEncoding {
    type Err = &'static str;

    fn from_str(label: &str) -> Result<TextEncoding, Self::Err> {
        let known = Encoding::for_label_no_replacement(label.as_bytes());
        known
            .map(TextEncoding)
            .ok_or("expected an encoding such as utf-8, windows-1252, latin1, shift_jis, gbk or utf-16le")
    }
}

impl TryFrom<String> for TextEncoding {
    type Error = &'static str;

    fn try_from(label: String) -> Result<TextEncoding, Self::Error> {
        label.parse()
    }
}

impl From<TextEncoding> for String {
    fn from(encoding: TextEncoding) -> String {
        encoding.0.name().into()
    }
}

/// UTF-16 without a byte order mark, to judge by the zero bytes at the `start` of a file.
pub(crate) fn wide(start: &[u8]) -> Option<&'static Encoding> {
    let pairs = start.as_chunks::<2>().0;
    let zeros = |at: usize| pairs.iter().filter(|pair| pair[at] == 0).count() * 2 > pairs.len();
    match (zeros(0), zeros(1)) {
        (true, false) => Some(UTF_16BE),
        (false, true) => Some(UTF_16LE),
        _ => None,
    }
}

/// The legacy code page that a text is most likely in. Only the tables of sessions without the extension `strict_reading` are read so.
pub(crate) fn guess(from: impl Read) -> std::io::Result<&'static Encoding> {
    let (mut detector, mut start) = (EncodingDetector::new(Iso2022JpDetection::Deny), Vec::new());
    from.take(GUESSED_FROM).read_to_end(&mut start)?;
    detector.feed(&start, true);
    Ok(detector.guess(None, Utf8Detection::Deny))
}
