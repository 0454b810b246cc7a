//! Snappy as `snappy-java` reads it: its stream (a header of 16 bytes, then blocks with a length of four bytes each; the header
//! may come again between blocks), and bare from clients that do not frame it.

use std::io;

use super::window::Window;
use super::{CompressionError, MAX_DECOMPRESSED_BYTES};

const MAGIC: &[u8; 8] = b"\x82SNAPPY\0";
const HEADER_BYTES: usize = 16;
/// The version that `snappy-java` writes.
const VERSION: u32 = 1;

/// The bytes behind a stream's header; `None` where there is no header. Java reads every version as the first.
fn after_header(bytes: &[u8]) -> Option<&[u8]> {
    let (header, rest) = bytes.split_first_chunk::<HEADER_BYTES>()?;
    header.starts_with(MAGIC).then_some(rest)
}

/// Decodes the blocks of a stream, or the one block of a client that does not frame it.
pub struct Blocks<'a> {
    rest: &'a [u8],
    /// Whether `rest` is one block.
    bare: bool,
}

impl<'a> Blocks<'a> {
    pub fn new(compressed: &'a [u8]) -> Self {
        let stream = after_header(compressed);
        Self {
            rest: stream.unwrap_or(compressed),
            bare: stream.is_none(),
        }
    }

    pub fn next_block(&mut self, window: &mut Window) -> io::Result<Option<usize>> {
        if self.bare {
            let block = std::mem::take(&mut self.rest);
            return if block.is_empty() {
                Ok(None)
            } else {
                decompress(block, window).map(Some)
            };
        }
        // Part of a length at the end is ignored.
        let Some((length, rest)) = self.rest.split_first_chunk::<4>() else {
            return Ok(None);
        };
        if MAGIC.starts_with(length) {
            let damaged = || io::Error::other("a stream of snappy blocks has a corrupt header");
            self.rest = after_header(self.rest).ok_or_else(damaged)?;
            return Ok(Some(0));
        }
        let length = u32::from_be_bytes(*length) as usize;
        let Some((block, rest)) = rest.split_at_checked(length) else {
            return Err(io::ErrorKind::UnexpectedEof.into());
        };
        self.rest = rest;
        decompress(block, window).map(Some)
    }
}

/// Decompresses one block. The claimed length is trusted only as far as the format can reach it: a copy element of
/// three bytes yields at most 64.
fn decompress(block: &[u8], window: &mut Window) -> io::Result<usize> {
    // A block has a length, of zero perhaps, in front.
    if block.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let claimed = snap::raw::decompress_len(block).map_err(io::Error::other)?;
    if claimed > block.len().saturating_mul(64) || claimed as u64 > MAX_DECOMPRESSED_BYTES {
        return Err(io::Error::other(
            "a snappy block claims more than it can hold",
        ));
    }
    let written = snap::raw::Decoder::new()
        .decompress(block, window.space(claimed))
        .map_err(io::Error::other)?;
    window.append(written);
    Ok(written)
}

pub fn compress(plain: &[u8]) -> Result<Vec<u8>, CompressionError> {
    const BLOCK_BYTES: usize = 32 << 10;
    let mut out = Vec::from(MAGIC.as_slice());
    out.extend_from_slice(&VERSION.to_be_bytes());
    out.extend_from_slice(&VERSION.to_be_bytes());
    for block in plain.chunks(BLOCK_BYTES) {
        let compressed = snap::raw::Encoder::new()
            .compress_vec(block)
            .map_err(io::Error::other)?;
        out.extend_from_slice(&(compressed.len() as u32).to_be_bytes());
        out.extend_from_slice(&compressed);
    }
    Ok(out)
}
