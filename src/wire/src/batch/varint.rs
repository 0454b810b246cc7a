//! Zig-zag varints at the front of a slice.

use thiserror::Error;

const MAX_VARINT_BYTES: usize = 5;
const MAX_VARLONG_BYTES: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum VarintError {
    /// The slice ends inside the number.
    #[error("a varint is truncated")]
    Cut,
    #[error("a varint is too long")]
    Long,
    #[error("a varint exceeds 32 bits")]
    Large,
}

/// A number of at most five bytes, and how many bytes it takes.
#[inline]
pub(super) fn varint(bytes: &[u8]) -> Result<(i32, usize), VarintError> {
    let (raw, length) = unsigned::<MAX_VARINT_BYTES>(bytes)?;
    let raw = u32::try_from(raw).map_err(|_| VarintError::Large)?;
    Ok(((raw >> 1) as i32 ^ -((raw & 1) as i32), length))
}

/// A number of at most ten bytes, and how many bytes it takes. As in Java, bits above the 64th are lost.
#[inline]
pub(super) fn varlong(bytes: &[u8]) -> Result<(i64, usize), VarintError> {
    let (raw, length) = unsigned::<MAX_VARLONG_BYTES>(bytes)?;
    Ok(((raw >> 1) as i64 ^ -((raw & 1) as i64), length))
}

/// Most numbers of a record take one byte, and the lengths of a record of a kilobyte take two.
#[inline]
fn unsigned<const MOST: usize>(bytes: &[u8]) -> Result<(u64, usize), VarintError> {
    match *bytes {
        [first, ..] if first < 0x80 => Ok((u64::from(first), 1)),
        [first, second, ..] if second < 0x80 => {
            Ok((u64::from(first & 0x7f) | u64::from(second) << 7, 2))
        }
        _ => longer::<MOST>(bytes),
    }
}

fn longer<const MOST: usize>(bytes: &[u8]) -> Result<(u64, usize), VarintError> {
    let mut value = 0u64;
    for (i, byte) in bytes.iter().take(MOST).enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * i);
        if byte & 0x80 == 0 {
            return Ok((value, i + 1));
        }
    }
    Err(if bytes.len() < MOST {
        VarintError::Cut
    } else {
        VarintError::Long
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_from_as_many_bytes_as_they_take() {
        assert_eq!(varint(&[1, 9]), Ok((-1, 1)));
        assert_eq!(varint(&[0x80, 0x10, 9]), Ok((1024, 2)));
        let largest = [0xfe, 0xff, 0xff, 0xff, 0x0f];
        assert_eq!(varint(&largest), Ok((i32::MAX, 5)));
        let smallest = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1];
        assert_eq!(varlong(&smallest), Ok((i64::MIN, 10)));
        assert_eq!(varlong(&[0x80, 0]), Ok((0, 2)));
    }

    #[test]
    fn a_number_that_is_cut_off_is_told_from_one_that_is_too_long() {
        assert_eq!(varint(&[]), Err(VarintError::Cut));
        assert_eq!(varint(&[0x80; 4]), Err(VarintError::Cut));
        assert_eq!(varint(&[0x80; 5]), Err(VarintError::Long));
        assert_eq!(varlong(&[0x80; 9]), Err(VarintError::Cut));
        assert_eq!(varlong(&[0x80; 10]), Err(VarintError::Long));
        let large = [0xff, 0xff, 0xff, 0xff, 0x1f];
        assert_eq!(varint(&large), Err(VarintError::Large));
    }
}
