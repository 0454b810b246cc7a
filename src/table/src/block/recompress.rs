//! Compresses the records of rebuilt batches with their producer's codec.
//!
//! A block may have thousands of batches of two records. For those, a new encoder of lz4 or zstd
//! would cost more than the compression.

use strandline_wire::compression::Compression;
use zstd::bulk::Compressor;

use super::BlockError;

/// The magic of a frame, the flags for independent blocks of 64 KiB, and their checksum.
const LZ4_HEADER: [u8; 7] = [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];
const LZ4_BLOCK_BYTES: usize = 64 << 10;
const LZ4_UNCOMPRESSED: u32 = 1 << 31;
const FAILED: BlockError = BlockError::Malformed("a batch cannot be compressed");

#[derive(Default)]
pub(super) struct Recompressor {
    zstd: Option<Compressor<'static>>,
    lz4_block: Vec<u8>,
}

impl Recompressor {
    pub fn append(
        &mut self,
        attributes: i16,
        records: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), BlockError> {
        match Compression::from_attributes(attributes).map_err(|_| FAILED)? {
            Compression::Lz4 => self.append_lz4(records, out)?,
            Compression::Zstd => {
                let compressor = match &mut self.zstd {
                    Some(compressor) => compressor,
                    none => {
                        let new = Compressor::new(zstd::DEFAULT_COMPRESSION_LEVEL);
                        none.insert(new.map_err(|_| FAILED)?)
                    }
                };
                out.extend(compressor.compress(records).map_err(|_| FAILED)?);
            }
            other => out.extend(other.compress(records).map_err(|_| FAILED)?),
        }
        Ok(())
    }

    fn append_lz4(&mut self, records: &[u8], out: &mut Vec<u8>) -> Result<(), BlockError> {
        let space = lz4_flex::block::get_maximum_output_size(LZ4_BLOCK_BYTES);
        self.lz4_block.resize(space, 0);
        out.extend(LZ4_HEADER);
        for plain in records.chunks(LZ4_BLOCK_BYTES) {
            let bytes = lz4_flex::block::compress_into(plain, &mut self.lz4_block);
            let compressed = self.lz4_block.get(..bytes.map_err(|_| FAILED)?);
            let (block, flag) = match compressed {
                Some(block) if block.len() < plain.len() => (block, 0),
                _ => (plain, LZ4_UNCOMPRESSED),
            };
            out.extend((block.len() as u32 | flag).to_le_bytes());
            out.extend_from_slice(block);
        }
        out.extend([0; 4]);
        Ok(())
    }
}
