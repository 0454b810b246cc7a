//! Password-protected keys in PKCS #8: PBES2, and PBE-SHA1-3DES, which Kafka's manual uses because Java reads it.

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockModeDecrypt, KeyIvInit};
use pkcs8::der::Decode;
use pkcs8::pkcs5::pbes2::Kdf;
use pkcs12::PKCS_12_PBE_WITH_SHAAND3_KEY_TRIPLE_DES_CBC as PBE_SHA1_3DES;
use pkcs12::kdf::{Pkcs12KeyType, derive_key_utf8};
use pkcs12::pbe_params::{EncryptedPrivateKeyInfo, Pkcs12PbeParams};

/// The most memory that scrypt may fill to decrypt a key. OpenSSL's keys need 16 MiB.
const MOST_SCRYPT_BYTES: u128 = 256 << 20;
/// The most iterations of a key derivation: a few seconds. OpenSSL's keys need 2 048.
const MOST_ITERATIONS: u32 = 10_000_000;

const CORRUPT: &str = "the encrypted key is corrupt";
const TOO_COSTLY: &str = "the key needs too much memory or time to be decrypted";
const WRONG_PASSWORD: &str = "the key cannot be decrypted: ssl.key.password is wrong";
const UNKNOWN_SCHEME: &str = "the key's encryption is not supported; convert it: openssl pkcs8 -topk8 -v2 aes-256-cbc -in KEY -out NEW";

pub(super) fn decrypted(der: &[u8], password: &str) -> Result<Vec<u8>, &'static str> {
    let outer = EncryptedPrivateKeyInfo::from_der(der).map_err(|_| CORRUPT)?;
    if outer.encryption_algorithm.oid == PBE_SHA1_3DES {
        return triple_des(&outer, password);
    }
    let encrypted = pkcs8::EncryptedPrivateKeyInfoRef::try_from(der).map_err(|_| UNKNOWN_SCHEME)?;
    let scheme = encrypted
        .encryption_algorithm
        .pbes2()
        .ok_or(UNKNOWN_SCHEME)?;
    if is_too_costly(&scheme.kdf) {
        return Err(TOO_COSTLY);
    }
    let key = encrypted.decrypt(password).map_err(|_| WRONG_PASSWORD)?;
    Ok(key.as_bytes().to_vec())
}

/// RFC 7292, appendix C.
fn triple_des(key: &EncryptedPrivateKeyInfo, password: &str) -> Result<Vec<u8>, &'static str> {
    let parameters = key
        .encryption_algorithm
        .parameters
        .as_ref()
        .ok_or(CORRUPT)?;
    let Pkcs12PbeParams { salt, iterations } = parameters.decode_as().map_err(|_| CORRUPT)?;
    if !(1..=MOST_ITERATIONS as i32).contains(&iterations) {
        return Err(TOO_COSTLY);
    }
    if salt.as_bytes().is_empty() {
        return Err(CORRUPT);
    }
    let derive = |purpose, bytes| {
        derive_key_utf8::<sha1::Sha1>(password, salt.as_bytes(), purpose, iterations, bytes)
            .map_err(|_| WRONG_PASSWORD)
    };
    let (secret, iv) = (
        derive(Pkcs12KeyType::EncryptionKey, 24)?,
        derive(Pkcs12KeyType::Iv, 8)?,
    );
    let cipher =
        cbc::Decryptor::<des::TdesEde3>::new_from_slices(&secret, &iv).map_err(|_| CORRUPT)?;
    let plain = cipher.decrypt_padded_vec::<Pkcs7>(key.encrypted_data.as_bytes());
    // One wrong password in 256 yields valid padding.
    let plain = plain
        .ok()
        .filter(|der| pkcs8::PrivateKeyInfoRef::from_der(der).is_ok());
    plain.ok_or(WRONG_PASSWORD)
}

fn is_too_costly(derivation: &Kdf) -> bool {
    let bytes = derivation.scrypt().map_or(0, |scrypt| {
        let blocks = u128::from(scrypt.block_size) * u128::from(scrypt.parallelization);
        128 * blocks * u128::from(scrypt.cost_parameter)
    });
    let iterations = derivation.pbkdf2().map_or(0, |p| p.iteration_count);
    bytes > MOST_SCRYPT_BYTES || iterations > MOST_ITERATIONS
}
