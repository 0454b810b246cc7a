//! A section of a relay object: numbered bodies of batches, encrypted with a key of its own
//! (`docs/FORMATS.md`). Only brokers get the key, so the bucket can neither read nor forge a record.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use bytes::{Buf, Bytes};

pub(super) type SectionKey = [u8; 32];
/// The number and the length before each body.
pub(super) const PREFIX_BYTES: usize = 12;
pub(super) const TAG_BYTES: usize = 16;

/// A key encrypts one section, so the nonce can be constant.
fn cipher(key: &SectionKey) -> Option<(LessSafeKey, Nonce)> {
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).ok()?);
    Some((key, Nonce::assume_unique_for_key([0; 12])))
}

/// `key` must be random, and used once.
pub(super) fn seal<'a>(
    bodies: impl Iterator<Item = (u64, &'a [u8])>,
    capacity: usize,
    key: &SectionKey,
) -> Option<Bytes> {
    let mut section = Vec::with_capacity(capacity);
    for (number, body) in bodies {
        section.extend(number.to_be_bytes());
        section.extend(u32::try_from(body.len()).ok()?.to_be_bytes());
        section.extend_from_slice(body);
    }
    let (key, nonce) = cipher(key)?;
    key.seal_in_place_append_tag(nonce, Aad::empty(), &mut section)
        .ok()?;
    Some(section.into())
}

/// `None` unless these are the sealed bytes.
pub(super) fn decrypt(mut section: Vec<u8>, key: &SectionKey) -> Option<Bytes> {
    let (key, nonce) = cipher(key)?;
    let length = key
        .open_in_place(nonce, Aad::empty(), &mut section)
        .ok()?
        .len();
    section.truncate(length);
    Some(section.into())
}

pub(super) fn bodies(mut plain: Bytes) -> Option<Vec<(u64, Bytes)>> {
    let mut bodies = Vec::new();
    while plain.has_remaining() {
        let number = plain.try_get_u64().ok()?;
        let length = plain.try_get_u32().ok()? as usize;
        bodies.push((
            number,
            (length <= plain.len()).then(|| plain.split_to(length))?,
        ));
    }
    Some(bodies)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_hides_its_bodies_and_opens_only_unchanged() {
        let written = vec![(u64::MAX, Bytes::from("a secret")), (0, Bytes::new())];
        let sealed = seal(
            written.iter().map(|(number, body)| (*number, &body[..])),
            0,
            &[7; 32],
        )
        .unwrap();
        assert_eq!(sealed.len(), 2 * PREFIX_BYTES + 8 + TAG_BYTES);
        assert!(!sealed.windows(6).any(|bytes| bytes == b"secret"));
        assert_eq!(
            decrypt(sealed.to_vec(), &[7; 32]).and_then(bodies),
            Some(written)
        );
        assert_eq!(decrypt(sealed.to_vec(), &[8; 32]), None);
        for at in 0..sealed.len() {
            let mut changed = sealed.to_vec();
            changed[at] ^= 1;
            assert_eq!(decrypt(changed, &[7; 32]), None);
            assert_eq!(decrypt(sealed[..at].to_vec(), &[7; 32]), None);
        }
    }
}
