//! Carries a message of any length in parts of a bounded size. A part may arrive twice.

use minicbor::{Decode, Encode};

use crate::RecoveryError;

const PART_BYTES: usize = 256 << 10;

#[derive(Clone, Encode, Decode)]
pub struct MessagePart {
    #[n(0)]
    position: u64,
    #[cbor(n(1), with = "minicbor::bytes")]
    bytes: Vec<u8>,
    #[n(2)]
    is_last: bool,
}

impl MessagePart {
    pub fn at(message: &[u8], position: u64) -> Self {
        let rest = message.get(position as usize..).unwrap_or_default();
        Self {
            position,
            bytes: rest.get(..PART_BYTES).unwrap_or(rest).to_vec(),
            is_last: rest.len() <= PART_BYTES,
        }
    }

    pub fn split(message: &[u8]) -> impl Iterator<Item = Self> {
        (0..message.len() as u64)
            .step_by(PART_BYTES)
            .map(|position| Self::at(message, position))
    }

    /// Adds the part to those before it. Returns the message with its last part.
    pub fn append_to<T: for<'a> Decode<'a, ()>>(
        self,
        received: &mut Vec<u8>,
    ) -> Result<Option<T>, RecoveryError> {
        if self.position > received.len() as u64 {
            return Err(RecoveryError::Abandoned);
        }
        if self.position == received.len() as u64 {
            received.extend(self.bytes);
        }
        let message = self.is_last.then(|| minicbor::decode(received)).transpose();
        message.map_err(|error| RecoveryError::Invalid(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_parts_give_the_message_and_a_missing_part_gives_an_error() {
        for length in [0, PART_BYTES - 5, PART_BYTES, 3 * PART_BYTES] {
            let text: String = ('a'..='z').cycle().take(length).collect();
            let message = minicbor::to_vec(&text).unwrap();
            let mut received = Vec::new();
            let mut found = Vec::new();
            for part in MessagePart::split(&message).flat_map(|part| [part.clone(), part]) {
                assert!(part.bytes.len() <= PART_BYTES);
                found.extend(part.append_to::<String>(&mut received).unwrap());
            }
            assert_eq!(found, [text.clone(), text]);
            assert!(
                MessagePart::at(&message, 1)
                    .append_to::<String>(&mut Vec::new())
                    .is_err()
            );
        }
    }
}
