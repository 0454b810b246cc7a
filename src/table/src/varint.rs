//! Variable-length integers, as Kafka, Avro and Thrift write them.

pub(crate) use strandline_wire::batch::put_unsigned;

use crate::BlockError;

const MAX_BYTES: usize = 10;

#[inline]
fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

#[inline]
pub(crate) fn put_signed(out: &mut Vec<u8>, value: i64) {
    put_unsigned(out, zigzag(value));
}

/// The bytes that [`put_signed`] writes.
#[inline]
pub(crate) fn signed_bytes(value: i64) -> usize {
    (zigzag(value) | 1).ilog2() as usize / 7 + 1
}

/// Reads from the front of a slice.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cursor<'a>(pub &'a [u8]);

impl<'a> Cursor<'a> {
    #[inline]
    pub fn unsigned(&mut self) -> Result<u64, BlockError> {
        let mut value = 0;
        for index in 0..MAX_BYTES {
            let [byte] = self.array()?;
            value |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(BlockError::Malformed("a number is too long"))
    }

    #[inline]
    pub fn signed(&mut self) -> Result<i64, BlockError> {
        let raw = self.unsigned()?;
        Ok((raw >> 1) as i64 ^ -((raw & 1) as i64))
    }

    #[inline]
    pub fn length(&mut self) -> Result<usize, BlockError> {
        usize::try_from(self.unsigned()?).map_err(|_| BlockError::Truncated)
    }

    #[inline]
    pub fn take(&mut self, bytes: usize) -> Result<&'a [u8], BlockError> {
        self.0.split_off(..bytes).ok_or(BlockError::Truncated)
    }

    #[inline]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], BlockError> {
        let (front, rest) = self.0.split_first_chunk().ok_or(BlockError::Truncated)?;
        self.0 = rest;
        Ok(*front)
    }
}
