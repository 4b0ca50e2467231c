//! An optional trailing field, which lets a page gain data in some sessions while its encoding stays the
//! same in all others.

use std::ops::{Deref, DerefMut};

use bincode::de::read::Reader;
use bincode::de::{BorrowDecode, BorrowDecoder, Decode, Decoder};
use bincode::enc::{Encode, Encoder};
use bincode::error::{DecodeError, EncodeError};

/// An optional value that takes no bytes when absent, not even a tag. It must be the last field that is
/// encoded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tail<T>(pub Option<T>);

impl<T> Default for Tail<T> {
    fn default() -> Tail<T> {
        Tail(None)
    }
}

impl<T> Deref for Tail<T> {
    type Target = Option<T>;

    fn deref(&self) -> &Option<T> {
        &self.0
    }
}

impl<T> DerefMut for Tail<T> {
    fn deref_mut(&mut self) -> &mut Option<T> {
        &mut self.0
    }
}

impl<T: Encode> Encode for Tail<T> {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.0.iter().try_for_each(|value| value.encode(encoder))
    }
}

impl<Context, T: Decode<Context>> Decode<Context> for Tail<T> {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Tail<T>, DecodeError> {
        // Values are decoded from slices, whose readers show what is left.
        let more = decoder.reader().peek_read(1).is_some();
        Ok(Tail(if more { Some(T::decode(decoder)?) } else { None }))
    }
}

impl<'de, Context, T: Decode<Context>> BorrowDecode<'de, Context> for Tail<T> {
    fn borrow_decode<D: BorrowDecoder<'de, Context = Context>>(
        decoder: &mut D,
    ) -> Result<Tail<T>, DecodeError> {
        Tail::decode(decoder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::wire;

    #[test]
    fn nothing_takes_no_byte_and_something_is_read_again() {
        assert_eq!(wire::encode(&(7u8, Tail::<u32>(None))), [7]);
        for value in [None, Some(5u32)] {
            let bytes = wire::encode(&(7u8, Tail(value)));
            assert_eq!(wire::decode::<(u8, Tail<u32>)>("a page", &bytes, 64), Ok((7, Tail(value))));
        }
    }
}
