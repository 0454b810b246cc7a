//! Structures whose every version is flexible (KIP-482), declared once for reading and writing.
//!
//! [`flexible!`](crate::flexible) serves the messages and versions that `kafka-protocol` lacks, and
//! the values of coordinator records. A decoder allocates only for elements that it has read.

use bytes::Bytes;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use uuid::Uuid;

use crate::primitive::{DecodeError, LengthWidth, Reader, Writer};

/// The allocator's share of an allocation.
const ALLOCATION_BYTES: usize = 16;

/// A value with a flexible encoding.
pub trait Field: Sized {
    fn read(reader: &mut Reader, version: i16) -> Result<Self, DecodeError>;
    fn write(&self, writer: &mut Writer, version: i16);

    /// A nullable structure has a byte in front. Strings and arrays mark null in their length.
    const HAS_PRESENCE_BYTE: bool = true;

    /// An estimate of the memory that the value owns outside of itself.
    fn heap_bytes(&self) -> usize {
        0
    }

    fn to_bytes(&self, version: i16) -> Bytes {
        let mut writer = Writer::with_capacity(64);
        self.write(&mut writer, version);
        writer.split()
    }
}

macro_rules! fixed {
    ($($type:ty: $name:ident),*) => {$(
        impl Field for $type {
            fn read(reader: &mut Reader, _: i16) -> Result<Self, DecodeError> {
                reader.$name()
            }

            fn write(&self, writer: &mut Writer, _: i16) {
                writer.$name(*self);
            }
        }
    )*};
}
fixed!(i8: i8, i16: i16, i32: i32, i64: i64, Uuid: uuid);

impl Field for u16 {
    fn read(reader: &mut Reader, _: i16) -> Result<Self, DecodeError> {
        reader.u16()
    }

    fn write(&self, writer: &mut Writer, _: i16) {
        writer.i16(*self as i16);
    }
}

impl Field for bool {
    fn read(reader: &mut Reader, _: i16) -> Result<Self, DecodeError> {
        Ok(reader.i8()? != 0)
    }

    fn write(&self, writer: &mut Writer, _: i16) {
        writer.i8((*self).into());
    }
}

impl Field for Bytes {
    const HAS_PRESENCE_BYTE: bool = false;

    fn read(reader: &mut Reader, _: i16) -> Result<Self, DecodeError> {
        let length = reader.length(LengthWidth::Compact)?;
        reader.take(length)
    }

    fn write(&self, writer: &mut Writer, _: i16) {
        writer.string(self, true);
    }
}

impl Field for String {
    const HAS_PRESENCE_BYTE: bool = false;

    fn read(reader: &mut Reader, version: i16) -> Result<Self, DecodeError> {
        let bytes = Bytes::read(reader, version)?;
        Self::from_utf8(bytes.to_vec()).map_err(|_| DecodeError::InvalidUtf8)
    }

    fn write(&self, writer: &mut Writer, _: i16) {
        writer.string(self.as_bytes(), true);
    }

    fn heap_bytes(&self) -> usize {
        ALLOCATION_BYTES + self.len()
    }
}

impl<T: Field> Field for Vec<T> {
    const HAS_PRESENCE_BYTE: bool = false;

    fn read(reader: &mut Reader, version: i16) -> Result<Self, DecodeError> {
        let length = reader.array_length(true)?;
        (0..length).map(|_| T::read(reader, version)).collect()
    }

    fn write(&self, writer: &mut Writer, version: i16) {
        writer.array_length(self.len(), true);
        self.iter().for_each(|each| each.write(writer, version));
    }

    fn heap_bytes(&self) -> usize {
        let elements = self.iter().map(|each| size_of::<T>() + each.heap_bytes());
        ALLOCATION_BYTES + elements.sum::<usize>()
    }
}

impl<T: Field> Field for Option<T> {
    fn heap_bytes(&self) -> usize {
        self.as_ref().map_or(0, T::heap_bytes)
    }

    fn read(reader: &mut Reader, version: i16) -> Result<Self, DecodeError> {
        let is_null = if T::HAS_PRESENCE_BYTE {
            reader.i8()? < 0
        } else {
            let mut behind = reader.clone();
            let is_null = behind.unsigned_varint()? == 0;
            if is_null {
                *reader = behind;
            }
            is_null
        };
        (!is_null).then(|| T::read(reader, version)).transpose()
    }

    fn write(&self, writer: &mut Writer, version: i16) {
        match (self, T::HAS_PRESENCE_BYTE) {
            (None, true) => writer.i8(-1),
            (None, false) => writer.unsigned_varint(0),
            (Some(value), has_presence_byte) => {
                if has_presence_byte {
                    writer.i8(1);
                }
                value.write(writer, version);
            }
        }
    }
}

/// Writes a section of tagged fields. A field that has its default is `None`, and is left out.
pub fn write_tags(writer: &mut Writer, fields: &[(u32, Option<Bytes>)]) {
    let present = fields
        .iter()
        .filter_map(|(tag, field)| Some((tag, field.as_ref()?)));
    writer.unsigned_varint(present.clone().count() as u32);
    for (tag, field) in present {
        writer.unsigned_varint(*tag);
        writer.unsigned_varint(field.len() as u32);
        writer.buffer.extend_from_slice(field);
    }
}

pub(crate) fn encode(value: &impl Field, buffer: &mut impl ByteBufMut, version: i16) {
    buffer.put_slice(&value.to_bytes(version));
}

pub(crate) fn decode<T: Field>(buffer: &mut impl ByteBuf, version: i16) -> anyhow::Result<T> {
    let mut reader = Reader::new(buffer.try_peek_bytes(0..buffer.remaining())?);
    let value = T::read(&mut reader, version)?;
    buffer.try_get_bytes(reader.position())?;
    Ok(value)
}

/// Declares structures with public fields, and their [`Field`] encoding.
///
/// A field is `name: Type`, then optionally `= default` and `=> since VERSION`. Tagged fields come
/// last, in the order of their tags: `@tag 0 name: Type = default`.
#[macro_export]
macro_rules! flexible {
    (@default $type:ty) => { <$type>::default() };
    (@default $type:ty = $default:expr) => { $default };
    ($(
        $(#[$meta:meta])*
        $visibility:vis struct $name:ident $(<$generic:ident>)? {
            $($(#[$doc:meta])* $field:ident: $type:ty $(= $default:expr)? $(=> since $since:literal)?,)*
            $(@tag $tag:literal $tagged:ident: $tagged_type:ty = $absent:expr,)*
        }
    )*) => {$(
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        $visibility struct $name $(<$generic>)? {
            $($(#[$doc])* pub $field: $type,)*
            $(pub $tagged: $tagged_type,)*
        }

        #[allow(clippy::derivable_impls)]
        impl $(<$generic>)? Default for $name $(<$generic>)? {
            fn default() -> Self {
                Self {
                    $($field: $crate::flexible!(@default $type $(= $default)?),)*
                    $($tagged: $absent,)*
                }
            }
        }

        impl $(<$generic: $crate::flexible::Field>)? $crate::flexible::Field for $name $(<$generic>)? {
            #[allow(unused_mut, unused_variables, clippy::match_single_binding, clippy::single_match)]
            fn read(
                reader: &mut $crate::primitive::Reader,
                version: i16,
            ) -> Result<Self, $crate::primitive::DecodeError> {
                let mut value = Self::default();
                $(if ($crate::flexible!(@default i16 $(= $since)?)..).contains(&version) {
                    value.$field = $crate::flexible::Field::read(reader, version)?;
                })*
                reader.tagged_fields(|tag, mut field| {
                    match tag {
                        $($tag => value.$tagged = $crate::flexible::Field::read(&mut field, version)?,)*
                        _ => {}
                    }
                    Ok(())
                })?;
                Ok(value)
            }

            fn heap_bytes(&self) -> usize {
                0 $(+ $crate::flexible::Field::heap_bytes(&self.$field))* $(+ $crate::flexible::Field::heap_bytes(&self.$tagged))*
            }

            fn write(&self, writer: &mut $crate::primitive::Writer, version: i16) {
                $(if ($crate::flexible!(@default i16 $(= $since)?)..).contains(&version) {
                    $crate::flexible::Field::write(&self.$field, writer, version);
                })*
                $crate::flexible::write_tags(writer, &[$((
                    $tag,
                    (self.$tagged != $absent).then(|| $crate::flexible::Field::to_bytes(&self.$tagged, version)),
                ),)*]);
            }
        }
    )*};
}

/// Makes two structures the request and the response of an API, for `kafka-protocol`'s traits.
macro_rules! apis {
    (@message $type:ty, $min:literal, $max:literal, $header:literal) => {
        impl kafka_protocol::protocol::Message for $type {
            const VERSIONS: kafka_protocol::protocol::VersionRange =
                kafka_protocol::protocol::VersionRange { min: $min, max: $max };
            const DEPRECATED_VERSIONS: Option<kafka_protocol::protocol::VersionRange> = None;
        }

        impl kafka_protocol::protocol::HeaderVersion for $type {
            fn header_version(_: i16) -> i16 {
                $header
            }
        }

        impl kafka_protocol::protocol::Encodable for $type {
            fn encode<B: kafka_protocol::protocol::buf::ByteBufMut>(&self, buffer: &mut B, version: i16) -> anyhow::Result<()> {
                $crate::flexible::encode(self, buffer, version);
                Ok(())
            }

            fn compute_size(&self, version: i16) -> anyhow::Result<usize> {
                Ok($crate::flexible::Field::to_bytes(self, version).len())
            }
        }

        impl kafka_protocol::protocol::Decodable for $type {
            fn decode<B: kafka_protocol::protocol::buf::ByteBuf>(buffer: &mut B, version: i16) -> anyhow::Result<Self> {
                $crate::flexible::decode(buffer, version)
            }
        }
    };
    // A further form of a request, for a response that is declared already.
    (@request $key:literal, $min:literal..=$max:literal: $request:ty => $response:ty) => {
        $crate::flexible::apis!(@message $request, $min, $max, 2);

        impl kafka_protocol::protocol::Request for $request {
            const KEY: i16 = $key;
            type Response = $response;
        }
    };
    ($($key:literal, $min:literal..=$max:literal: $request:ty => $response:ty;)*) => {$(
        $crate::flexible::apis!(@request $key, $min..=$max: $request => $response);
        $crate::flexible::apis!(@message $response, $min, $max, 1);
    )*};
}
pub(crate) use apis;
