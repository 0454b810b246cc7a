//! Protobuf messages in their canonical JSON, but with the schema's field names, with default values,
//! and with 64-bit integers as numbers.

mod descriptors;
mod encoding;
mod writer;

use prost::encoding::decode_varint;
use prost_reflect::{FileDescriptor, MessageDescriptor};

use self::writer::Writer;
use crate::output::Output;
use crate::schema::FullNames;
use crate::{DecodeError, Frame};

pub(crate) struct ProtobufSchema(FileDescriptor);

impl ProtobufSchema {
    pub fn parse(
        text: &str,
        references: &[(String, String)],
        names: &mut FullNames,
    ) -> Result<Self, DecodeError> {
        descriptors::link(text, references, names).map(Self)
    }

    /// Returns the omission, if the record has fields that its schema lacks.
    pub fn decode(
        &self,
        frame: &Frame<'_>,
        output: &mut Output,
    ) -> Result<Option<String>, DecodeError> {
        let mut payload = frame.payload;
        let descriptor = match frame.header_rest {
            Some(mut indexes) => self.message(&mut indexes)?,
            None => self.message(&mut payload)?,
        };
        let unknown = Writer::write(descriptor, payload, output)?;
        Ok((unknown > 0).then(|| format!("the schema lacks {unknown} of the record's fields")))
    }

    pub fn encode(&self, message: Option<&str>, json: &str) -> Result<Vec<u8>, DecodeError> {
        encoding::encode(&self.0, message, json)
    }

    /// Reads the path to a message of the file: a count and indexes, or 0 for the first message.
    fn message(&self, bytes: &mut &[u8]) -> Result<MessageDescriptor, DecodeError> {
        let unknown = || DecodeError::new("its message index is not in the schema");
        let mut next = || {
            let zigzag = decode_varint(bytes).ok().filter(|zigzag| zigzag & 1 == 0);
            zigzag
                .map(|zigzag| (zigzag >> 1) as usize)
                .ok_or_else(unknown)
        };
        let count = next()?;
        let first = if count == 0 { 0 } else { next()? };
        let mut message = self.0.messages().nth(first).ok_or_else(unknown)?;
        for _ in 1..count {
            let nested = message.child_messages().nth(next()?);
            message = nested.ok_or_else(unknown)?;
        }
        Ok(message)
    }
}
