//! Encrypts secrets for storage outside the cluster: a salt of 16 bytes, then AES-256-GCM under a
//! key that PBKDF2-HMAC-SHA256 derives from the secret and the salt.

use std::num::NonZeroU32;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::pbkdf2;

const SALT_BYTES: usize = 16;
const ITERATIONS: u32 = 100_000;
const MIN_LISTED_KEY: usize = 32;

/// The result also authenticates `context`. `None` if the system has no random numbers.
pub fn seal(secret: &str, context: &[u8], mut plain: Vec<u8>) -> Option<Vec<u8>> {
    let mut salt = [0; SALT_BYTES];
    aws_lc_rs::rand::fill(&mut salt).ok()?;
    let (key, nonce) = derive(keys(secret).first()?, &salt)?;
    key.seal_in_place_append_tag(nonce, Aad::from(context), &mut plain)
        .ok()?;
    Some([salt.as_slice(), &plain].concat())
}

/// `None` if the secret, the context or the bytes differ from those of [`seal`].
pub fn unseal(secret: &str, context: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
    let (salt, encrypted) = sealed.split_at_checked(SALT_BYTES)?;
    keys(secret).into_iter().find_map(|secret| {
        let (key, nonce) = derive(secret, salt)?;
        Some(
            key.open_in_place(nonce, Aad::from(context), &mut encrypted.to_vec())
                .ok()?
                .to_vec(),
        )
    })
}

/// During a rotation, a secret lists several keys, and the first encrypts. The words of a passphrase are no such list.
fn keys(secret: &str) -> Vec<&str> {
    let words: Vec<_> = secret.split_whitespace().collect();
    if words.iter().map(|word| word.len()).min() >= Some(MIN_LISTED_KEY) {
        words
    } else {
        vec![secret]
    }
}

/// Each key encrypts one message, so the nonce can be fixed.
fn derive(secret: &str, salt: &[u8]) -> Option<(LessSafeKey, Nonce)> {
    let mut key = [0; 32];
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        NonZeroU32::new(ITERATIONS)?,
        salt,
        secret.as_bytes(),
        &mut key,
    );
    Some((
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key).ok()?),
        Nonce::assume_unique_for_key([0; 12]),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_secret_and_context_unseal() {
        let sealed = seal("key", b"context", b"password".into()).unwrap();
        assert!(!sealed.windows(8).any(|bytes| bytes == b"password"));
        assert_ne!(seal("key", b"context", b"password".into()).unwrap(), sealed);
        assert_eq!(unseal("key", b"context", &sealed).unwrap(), b"password");
        assert_eq!(unseal("other", b"context", &sealed), None);
        assert_eq!(unseal("key", b"other", &sealed), None);
        assert_eq!(unseal("key", b"context", &sealed[..9]), None);
    }

    #[test]
    fn each_listed_key_decrypts_and_no_word_of_a_passphrase_does() {
        let opens = |sealing: &str, opening: &str| {
            unseal(opening, b"", &seal(sealing, b"", vec![7]).unwrap()) == Some(vec![7])
        };
        let (old, new) = ("o".repeat(32), "n".repeat(32));
        let both = format!("{new} {old}");
        assert!(opens(&old, &both) && opens(&both, &new) && !opens(&both, &old));
        assert!(opens("two words", "two words") && !opens("two words", "two"));
    }
}
