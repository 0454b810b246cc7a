//! Kafka's standard deserializers, with the text that Java gives their values.

use std::fmt::Write;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Deserializer {
    /// Prints the bytes as they are.
    #[default]
    ByteArray,
    String,
    Bytes,
    Boolean,
    Short,
    Integer,
    Long,
    Float,
    Double,
    Uuid,
    /// The formatter looks the record's schema up.
    #[doc(hidden)]
    Registry,
}

const CLASSES: [(&str, Deserializer); 15] = [
    ("ByteArrayDeserializer", Deserializer::ByteArray),
    ("ByteBufferDeserializer", Deserializer::ByteArray),
    ("StringDeserializer", Deserializer::String),
    ("BytesDeserializer", Deserializer::Bytes),
    ("BooleanDeserializer", Deserializer::Boolean),
    ("ShortDeserializer", Deserializer::Short),
    ("IntegerDeserializer", Deserializer::Integer),
    ("LongDeserializer", Deserializer::Long),
    ("FloatDeserializer", Deserializer::Float),
    ("DoubleDeserializer", Deserializer::Double),
    ("UUIDDeserializer", Deserializer::Uuid),
    ("registry", Deserializer::Registry),
    ("KafkaAvroDeserializer", Deserializer::Registry),
    ("KafkaProtobufDeserializer", Deserializer::Registry),
    ("KafkaJsonSchemaDeserializer", Deserializer::Registry),
];

impl Deserializer {
    pub fn of_class(class: &str) -> Result<Self, String> {
        let name = class
            .trim()
            .trim_start_matches("org.apache.kafka.common.serialization.");
        let confluent = name.strip_prefix("io.confluent.kafka.serializers.");
        let name = confluent
            .and_then(|name| name.rsplit('.').next())
            .unwrap_or(name);
        let found = CLASSES.iter().find(|(known, _)| *known == name);
        found.map(|(_, deserializer)| *deserializer).ok_or_else(|| {
            format!(
                "{class} is not built in; the deserializers are {}",
                CLASSES.map(|(name, _)| name).join(", ")
            )
        })
    }

    pub fn show(self, bytes: &[u8]) -> Result<Vec<u8>, String> {
        let text = match self {
            Self::ByteArray => return Ok(bytes.to_vec()),
            Self::Registry => return Err("a header has no schema".into()),
            Self::String => String::from_utf8_lossy(bytes).into_owned(),
            Self::Bytes => escaped(bytes),
            Self::Boolean => match self.sized(bytes)? {
                [byte @ (0 | 1)] => (byte == 1).to_string(),
                [byte] => {
                    return Err(format!(
                        "Unexpected byte received by BooleanDeserializer: {byte}"
                    ));
                }
            },
            Self::Short => i16::from_be_bytes(self.sized(bytes)?).to_string(),
            Self::Integer => i32::from_be_bytes(self.sized(bytes)?).to_string(),
            Self::Long => i64::from_be_bytes(self.sized(bytes)?).to_string(),
            Self::Float => as_java(f32::from_be_bytes(self.sized(bytes)?)),
            Self::Double => as_java(f64::from_be_bytes(self.sized(bytes)?)),
            Self::Uuid => {
                let uuid = uuid::Uuid::try_parse_ascii(bytes);
                uuid.map_err(|_| "Error parsing data into UUID")?
                    .to_string()
            }
        };
        Ok(text.into_bytes())
    }

    fn sized<const N: usize>(self, bytes: &[u8]) -> Result<[u8; N], String> {
        bytes
            .try_into()
            .map_err(|_| format!("Size of data received by {self:?}Deserializer is not {N}"))
    }
}

fn escaped(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes {
        if (b' '..=b'~').contains(byte) && *byte != b'\\' {
            text.push(char::from(*byte));
        } else {
            let _ = write!(text, "\\x{byte:02X}");
        }
    }
    text
}

/// Java prints an exponent outside 10⁻³ to 10⁷, and always a fraction.
fn as_java(number: impl Into<f64> + std::fmt::Display + std::fmt::UpperExp + Copy) -> String {
    let size = number.into().abs();
    if !size.is_finite() {
        return number.to_string().replace("inf", "Infinity");
    }
    let text = if size == 0.0 || (1e-3..1e7).contains(&size) {
        number.to_string()
    } else {
        format!("{number:E}")
    };
    let digits = text.split('E').next().unwrap_or_default();
    let exponent = text.strip_prefix(digits).unwrap_or_default();
    let fraction = if digits.contains('.') { "" } else { ".0" };
    format!("{digits}{fraction}{exponent}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_read_as_in_java() {
        for (class, bytes, expected) in [
            ("Long", &(-7_i64).to_be_bytes()[..], Ok("-7")),
            (
                "Long",
                b"seven",
                Err("Size of data received by LongDeserializer is not 8"),
            ),
            ("Integer", &[0, 0, 1, 0], Ok("256")),
            ("Short", &[255, 255], Ok("-1")),
            ("Boolean", &[1], Ok("true")),
            ("Double", &2_f64.to_be_bytes(), Ok("2.0")),
            ("Double", &1e7_f64.to_be_bytes(), Ok("1.0E7")),
            ("Double", &(-1.5e-4_f64).to_be_bytes(), Ok("-1.5E-4")),
            ("Double", &f64::NEG_INFINITY.to_be_bytes(), Ok("-Infinity")),
            ("Float", &0.1_f32.to_be_bytes(), Ok("0.1")),
            ("Bytes", b"a\0\\", Ok("a\\x00\\x5C")),
            ("String", b"a\xff", Ok("a\u{fffd}")),
            ("UUID", b"nothing", Err("Error parsing data into UUID")),
        ] {
            let shown = Deserializer::of_class(&format!("{class}Deserializer"))
                .unwrap()
                .show(bytes);
            assert_eq!(
                shown,
                expected.map(Vec::from).map_err(str::to_owned),
                "{class}"
            );
        }
    }
}
