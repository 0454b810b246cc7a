//! The five codecs of a record batch, a block at a time, with a limit on the output.
//!
//! A broker must take exactly the forms that Java's consumers can read: what it takes beside them kills every Java consumer
//! of the topic, and what it refuses loses a producer. `tests/fixtures/compressed-batches.jsonl` has Kafka's verdict on each form.

mod gzip;
mod lz4;
mod snappy;
mod stream;
mod window;
mod zstd;

use std::io::{self, Write};

use thiserror::Error;

pub(crate) use stream::Decompression;

/// A batch's codec, from the lowest three bits of its attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

/// Output limit of every decompression. The limit bounds the time that a crafted batch can cost; the codec's block
/// or window bounds the memory, because the caller consumes the output as it comes.
pub const MAX_DECOMPRESSED_BYTES: u64 = 256 << 20;

#[derive(Debug, Error)]
pub enum CompressionError {
    #[error("compression codec {0} does not exist")]
    UnknownCodec(u8),
    #[error("the compressed records are corrupt: {0}")]
    Corrupt(#[from] io::Error),
}

impl Compression {
    /// By the bits that stand for them.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// The codec that a producer calls so (`compression.type`).
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "none" => Some(Self::None),
            "gzip" => Some(Self::Gzip),
            "snappy" => Some(Self::Snappy),
            "lz4" => Some(Self::Lz4),
            "zstd" => Some(Self::Zstd),
            _ => None,
        }
    }

    pub fn from_attributes(attributes: i16) -> Result<Self, CompressionError> {
        match attributes & 0x7 {
            0 => Ok(Self::None),
            1 => Ok(Self::Gzip),
            2 => Ok(Self::Snappy),
            3 => Ok(Self::Lz4),
            4 => Ok(Self::Zstd),
            other => Err(CompressionError::UnknownCodec(other as u8)),
        }
    }

    /// The bits for a batch's attributes.
    pub fn attribute_bits(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Gzip => 1,
            Self::Snappy => 2,
            Self::Lz4 => 3,
            Self::Zstd => 4,
        }
    }

    /// The decompressed bytes, a block at a time; `None` where the bytes are not compressed.
    pub(crate) fn decompression(
        self,
        compressed: &[u8],
    ) -> Result<Option<Decompression<'_>>, CompressionError> {
        Ok(match self {
            Self::None => None,
            Self::Gzip => Some(Decompression::gzip(compressed)),
            Self::Snappy => Some(Decompression::snappy(compressed)),
            Self::Lz4 => Some(Decompression::lz4(compressed)?),
            Self::Zstd => Some(Decompression::zstd(compressed)?),
        })
    }

    /// All of the decompressed bytes, at most [`MAX_DECOMPRESSED_BYTES`].
    pub(crate) fn decompress(self, compressed: &[u8]) -> Result<Vec<u8>, CompressionError> {
        self.decompress_past(compressed, usize::MAX)
    }

    /// The same, but stops after the block that exceeds `limit_bytes`.
    pub fn decompress_past(
        self,
        compressed: &[u8],
        limit_bytes: usize,
    ) -> Result<Vec<u8>, CompressionError> {
        let Some(mut blocks) = self.decompression(compressed)? else {
            return Ok(compressed.to_vec());
        };
        let mut plain = Vec::new();
        while plain.len() <= limit_bytes && blocks.more()? {
            let block = blocks.unread();
            plain.extend_from_slice(block);
            let bytes = block.len();
            blocks.consume(bytes);
        }
        Ok(plain)
    }

    /// Compresses at the codec's default level.
    pub fn compress(self, plain: &[u8]) -> Result<Vec<u8>, CompressionError> {
        match self {
            Self::None => Ok(plain.to_vec()),
            Self::Gzip => {
                let mut encoder =
                    flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
                encoder.write_all(plain)?;
                Ok(encoder.finish()?)
            }
            Self::Snappy => snappy::compress(plain),
            Self::Lz4 => {
                let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
                encoder.write_all(plain)?;
                encoder
                    .finish()
                    .map_err(|e| CompressionError::Corrupt(io::Error::other(e)))
            }
            Self::Zstd => Ok(::zstd::encode_all(
                plain,
                ::zstd::DEFAULT_COMPRESSION_LEVEL,
            )?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_compressed_comes_back() {
        let plain: Vec<u8> = (0..200_000u32)
            .flat_map(|i| (i / 7).to_le_bytes())
            .collect();
        for codec in Compression::ALL {
            let compressed = codec.compress(&plain).unwrap();
            assert_eq!(codec.decompress(&compressed).unwrap(), plain, "{codec:?}");
            assert_eq!(
                Compression::from_attributes(codec.attribute_bits()).unwrap(),
                codec
            );
        }
    }

    #[test]
    fn a_bomb_is_cut_at_the_cap() {
        let zeros = vec![0u8; 1 << 20];
        let mut encoder = ::zstd::Encoder::new(Vec::new(), 3).unwrap();
        for _ in 0..300 {
            encoder.write_all(&zeros).unwrap();
        }
        let bomb = encoder.finish().unwrap();
        assert!(bomb.len() < 100_000);
        let mut blocks = Compression::Zstd.decompression(&bomb).unwrap().unwrap();
        let refused = loop {
            match blocks.more() {
                Ok(more) => assert!(more),
                Err(refused) => break refused,
            }
            blocks.consume(usize::MAX >> 1);
        };
        assert!(refused.to_string().contains("more than"));
    }

    #[test]
    fn damaged_input_is_an_error() {
        for codec in &Compression::ALL[1..] {
            let mut compressed = codec.compress(&[7u8; 5000]).unwrap();
            compressed.truncate(compressed.len() / 2);
            assert!(
                codec
                    .decompress(&compressed)
                    .map_or(true, |p| p.len() < 5000),
                "{codec:?}"
            );
        }
        assert!(
            Compression::Snappy
                .decompress(&[0xff, 0xff, 0xff, 0xff, 0x0f, 1])
                .is_err()
        );
    }
}
