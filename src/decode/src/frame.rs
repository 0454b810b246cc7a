//! Confluent's wire format: a magic byte and a schema id, before the payload or in a header.

use std::fmt;

use uuid::Uuid;

const ID_MAGIC: u8 = 0;
const GUID_MAGIC: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SchemaId {
    Number(i32),
    Guid(Uuid),
}

impl SchemaId {
    /// Below the registry's address.
    pub fn path(self) -> String {
        match self {
            Self::Number(id) => format!("schemas/ids/{id}"),
            Self::Guid(guid) => format!("schemas/guids/{guid}"),
        }
    }
}

impl SchemaId {
    /// The reverse of its `Display`.
    #[doc(hidden)]
    pub fn parse(text: &str) -> Option<Self> {
        text.parse()
            .map(Self::Number)
            .or(text.parse().map(Self::Guid))
            .ok()
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(id) => id.fmt(f),
            Self::Guid(guid) => guid.fmt(f),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    pub id: SchemaId,
    /// Protobuf's message indexes follow the id, so they may be in the header too.
    pub(crate) header_rest: Option<&'a [u8]>,
    pub(crate) payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// `header` is the value of `__key_schema_id` or `__value_schema_id`.
    pub fn of(bytes: &'a [u8], header: Option<&'a [u8]>) -> Option<Self> {
        if let Some((id, rest)) = header.and_then(split_id) {
            return Some(Self {
                id,
                header_rest: Some(rest),
                payload: bytes,
            });
        }
        let (id, payload) = split_id(bytes).filter(|_| bytes.first() == Some(&ID_MAGIC))?;
        Some(Self {
            id,
            header_rest: None,
            payload,
        })
    }
}

/// No registry assigns the id 0, with which small 64-bit integers would begin.
fn split_id(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    match bytes.split_first()? {
        (&ID_MAGIC, rest) => {
            let (id, rest) = rest.split_first_chunk()?;
            let id = i32::from_be_bytes(*id);
            (id > 0).then_some((SchemaId::Number(id), rest))
        }
        (&GUID_MAGIC, rest) => {
            let (guid, rest) = rest.split_first_chunk()?;
            Some((SchemaId::Guid(Uuid::from_bytes(*guid)), rest))
        }
        _ => None,
    }
}
