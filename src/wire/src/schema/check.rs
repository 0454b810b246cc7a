//! Walks a message by its shape.

use bytes::Bytes;

use super::shape::{Direction, Field, MESSAGES, Type};
use crate::elements::Elements;
use crate::primitive::{DecodeError, LengthWidth, Reader};

/// Enough for the metadata of a million partitions. Without a limit, the source of a link could send
/// a response that decodes to tens of GB.
const MAX_RESPONSE_ELEMENTS: usize = 1 << 23;

/// Accepts a request body only if it begins with one message of this API and version; gives the number of its array
/// elements. Bytes after the last field are ignored, as Kafka ignores them: librdkafka from 2.12 on sends three of them
/// in a Metadata request for all topics.
pub fn check_request(api_key: i16, version: i16, body: &Bytes) -> Result<usize, DecodeError> {
    let elements = Elements::default();
    let (_, elements) = check(api_key, Direction::Request, version, body, elements)?;
    Ok(elements)
}

/// Accepts a response body only if it is exactly one message of this API and version. Used by tests and by clients of
/// this crate.
pub fn check_response(api_key: i16, version: i16, body: &Bytes) -> Result<(), DecodeError> {
    let elements = Elements::up_to(MAX_RESPONSE_ELEMENTS);
    let (rest, _) = check(api_key, Direction::Response, version, body, elements)?;
    rest.expect_end()
}

/// Walks one message at the front of `body`; returns the reader behind its last field, and the number of its elements.
fn check(
    api_key: i16,
    direction: Direction,
    version: i16,
    body: &Bytes,
    elements: Elements,
) -> Result<(Reader, usize), DecodeError> {
    let message = MESSAGES
        .get(&(api_key, direction))
        .ok_or(DecodeError::Unsupported)?;
    if !message.valid.contains(version) {
        return Err(DecodeError::Unsupported);
    }
    let mut walk = Walk {
        version,
        flexible: message.flexible.contains(version),
        elements,
    };
    let mut reader = Reader::new(body.clone());
    walk.fields(&message.fields, &mut reader)?;
    Ok((reader, walk.elements.count()))
}

struct Walk {
    version: i16,
    flexible: bool,
    elements: Elements,
}

impl Walk {
    fn fields(&mut self, fields: &[Field], reader: &mut Reader) -> Result<(), DecodeError> {
        for field in fields {
            if field.versions.contains(self.version) && self.tag_of(field).is_none() {
                let nullable = field.nullable.contains(self.version);
                self.value(&field.type_, nullable, reader)?;
            }
        }
        if !self.flexible {
            return Ok(());
        }
        reader.tagged_fields(|tag, mut value| {
            let known = fields
                .iter()
                .find(|f| f.versions.contains(self.version) && self.tag_of(f) == Some(tag));
            if let Some(field) = known {
                let nullable = field.nullable.contains(self.version);
                self.value(&field.type_, nullable, &mut value)?;
                value.expect_end()?;
            }
            Ok(())
        })
    }

    fn tag_of(&self, field: &Field) -> Option<u32> {
        field
            .tagged
            .filter(|(versions, _)| versions.contains(self.version))
            .map(|(_, tag)| tag)
    }

    fn value(
        &mut self,
        type_: &Type,
        nullable: bool,
        reader: &mut Reader,
    ) -> Result<(), DecodeError> {
        let width = match type_ {
            Type::Fixed(bytes) => {
                return if *bytes > reader.remaining() {
                    Err(DecodeError::Truncated)
                } else {
                    reader.skip(*bytes)
                };
            }
            Type::Struct(fields) => {
                // A nullable struct says whether it is there in a byte of its own.
                if nullable && reader.i8()? < 0 {
                    return Ok(());
                }
                return self.fields(fields, reader);
            }
            Type::String => LengthWidth::string(self.flexible),
            Type::Bytes | Type::Array(_) => LengthWidth::array(self.flexible),
        };
        let Some(length) = reader.nullable_length(width)? else {
            return if nullable {
                Ok(())
            } else {
                Err(DecodeError::UnexpectedNull)
            };
        };
        let Type::Array(element) = type_ else {
            return reader.skip(length);
        };
        for _ in 0..self.elements.add(length)? {
            self.value(element, false, reader)?;
        }
        Ok(())
    }
}
