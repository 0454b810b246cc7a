//! Reads the part of postcard's wire format that 9169f6b used.
//!
//! Fields follow each other without names. Integers are LEB128, signed ones after a zigzag step. A
//! string, a list and a map begin with their length, an enum with the number of its variant, and an
//! option with 0 or 1. No length allocates memory before its bytes are read.

use std::str::Utf8Error;

use thiserror::Error;
use uuid::Uuid;

/// Why bytes are not a value of release 9169f6b.
#[derive(Debug, Error, PartialEq, Eq)]
pub(super) enum ParseError {
    #[error("the bytes end inside a field")]
    Truncated,
    #[error("{0} bytes follow the last field")]
    TrailingBytes(usize),
    #[error("{kind} has the unknown variant {variant}")]
    UnknownVariant { kind: &'static str, variant: u64 },
    #[error("the number {0} is out of range")]
    OutOfRange(i128),
    #[error("a number has more than ten bytes")]
    NumberTooLong,
    #[error("a flag is {0}")]
    InvalidFlag(u8),
    #[error(transparent)]
    InvalidText(#[from] Utf8Error),
    #[error(transparent)]
    InvalidUuid(#[from] uuid::Error),
    #[error("the records have format {0}")]
    UnknownFormat(u8),
    #[error("the frame at byte {0} is corrupt")]
    CorruptFrame(usize),
    #[error("in the frame at byte {position}, {cause}")]
    InFrame { position: usize, cause: Box<Self> },
}

pub(super) type Parsed<T> = Result<T, ParseError>;

/// The bytes that are not read yet.
pub(super) struct Reader<'a>(&'a [u8]);

/// Reads a value that fills `bytes`. A build with other fields therefore fails here.
pub(super) fn parse<'a, T>(
    bytes: &'a [u8],
    value: impl FnOnce(&mut Reader<'a>) -> Parsed<T>,
) -> Parsed<T> {
    let mut reader = Reader(bytes);
    let value = value(&mut reader)?;
    match reader.0.len() {
        0 => Ok(value),
        left => Err(ParseError::TrailingBytes(left)),
    }
}

pub(super) fn unknown<T>(kind: &'static str, variant: u64) -> Parsed<T> {
    Err(ParseError::UnknownVariant { kind, variant })
}

fn narrow<T: TryFrom<U>, U: Copy + Into<i128>>(number: U) -> Parsed<T> {
    T::try_from(number).map_err(|_| ParseError::OutOfRange(number.into()))
}

impl<'a> Reader<'a> {
    pub fn byte(&mut self) -> Parsed<u8> {
        let (first, rest) = self.0.split_first().ok_or(ParseError::Truncated)?;
        self.0 = rest;
        Ok(*first)
    }

    pub fn u64(&mut self) -> Parsed<u64> {
        let mut number = 0i128;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.byte()?;
            number |= i128::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return narrow(number);
            }
        }
        Err(ParseError::NumberTooLong)
    }

    pub fn u32(&mut self) -> Parsed<u32> {
        narrow(self.u64()?)
    }

    pub fn u16(&mut self) -> Parsed<u16> {
        narrow(self.u64()?)
    }

    pub fn i64(&mut self) -> Parsed<i64> {
        let zigzag = self.u64()?;
        Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
    }

    pub fn i32(&mut self) -> Parsed<i32> {
        narrow(self.i64()?)
    }

    pub fn bool(&mut self) -> Parsed<bool> {
        match self.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            other => Err(ParseError::InvalidFlag(other)),
        }
    }

    pub fn bytes(&mut self) -> Parsed<&'a [u8]> {
        let length = narrow(self.u64()?)?;
        let (bytes, rest) = self
            .0
            .split_at_checked(length)
            .ok_or(ParseError::Truncated)?;
        self.0 = rest;
        Ok(bytes)
    }

    pub fn string(&mut self) -> Parsed<String> {
        Ok(str::from_utf8(self.bytes()?)?.to_owned())
    }

    pub fn uuid(&mut self) -> Parsed<Uuid> {
        Ok(Uuid::from_slice(self.bytes()?)?)
    }

    pub fn option<T>(&mut self, value: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<Option<T>> {
        self.bool()?.then(|| value(self)).transpose()
    }

    /// Reads a list, a set or a map; an element of a map is its key and its value.
    pub fn list<T, C: FromIterator<T>>(
        &mut self,
        mut element: impl FnMut(&mut Self) -> Parsed<T>,
    ) -> Parsed<C> {
        (0..self.u64()?).map(|_| element(self)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_up_to_the_ends_of_their_types() {
        let longest = |last: u8| [&[0xff; 9][..], &[last]].concat();
        assert_eq!(parse(&[0x80, 0x01], Reader::u64), Ok(128));
        assert_eq!(parse(&longest(1), Reader::u64), Ok(u64::MAX));
        assert_eq!(parse(&longest(1), Reader::i64), Ok(i64::MIN));
        assert_eq!(parse(&[1], Reader::i32), Ok(-1));
        assert_eq!(
            parse(&[0xfe, 0xff, 0xff, 0xff, 0x0f], Reader::i32),
            Ok(i32::MAX)
        );
        assert!(parse(&longest(2), Reader::u64).is_err());
        assert!(parse(&longest(0x81), Reader::u64).is_err());
        assert!(parse(&[0x80, 0x80, 0x04], Reader::u16).is_err());
        assert!(parse(&[0x80], Reader::u64).is_err());
        assert!(parse(&[0, 0], Reader::u64).is_err());
    }

    #[test]
    fn a_length_above_the_bytes_is_an_error() {
        let bytes = [&[0xff; 9][..], &[1, 7, 7]].concat();
        assert!(parse(&bytes, Reader::string).is_err());
        assert!(parse(&bytes, |r| r.list::<_, Vec<_>>(Reader::byte)).is_err());
    }
}
