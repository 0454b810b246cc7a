#![expect(clippy::disallowed_methods, reason = "tokens have times")]

use std::time::UNIX_EPOCH;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::json;

use super::*;

fn encoded(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

/// An issuer with one key, `k`.
struct Issuer(EcdsaKeyPair);

impl Issuer {
    fn new() -> Self {
        let made = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING);
        Self(made.unwrap())
    }

    fn point(&self) -> (String, String) {
        let (x, y) = self.0.public_key().as_ref()[1..].split_at(32);
        (encoded(x), encoded(y))
    }

    fn keys(&self) -> TokenKeys {
        let (x, y) = self.point();
        let set = json!({"keys": [
            {"kty": "new", "kid": "k"},
            {"kty": "oct", "k": encoded("shared"), "kid": "k"},
            {"kty": "EC", "crv": "P-256", "x": x, "y": y, "kid": "k", "use": "sig"},
        ]});
        TokenKeys::parse(set.to_string().as_bytes()).unwrap()
    }

    fn sign(&self, header: &Value, claims: &Value) -> String {
        let signed = format!(
            "{}.{}",
            encoded(header.to_string()),
            encoded(claims.to_string())
        );
        let signature = self.0.sign(&SystemRandom::new(), signed.as_bytes());
        format!("{signed}.{}", encoded(signature.unwrap()))
    }
}

fn rules() -> TokenRules {
    TokenRules {
        audiences: vec!["kafka".into()],
        issuer: Some("https://id.example".into()),
        skew: Duration::from_secs(30),
        subject_claim: "sub".into(),
    }
}

/// Claims that are accepted, with changes; `null` takes one away.
fn claims(changes: &Value) -> Value {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs();
    let mut claims = json!({"sub": "alice", "aud": ["x", "kafka"], "iss": "https://id.example", "exp": now + 100, "nbf": now});
    for (name, value) in changes.as_object().unwrap() {
        let seconds = value.as_i64().map(|later| json!(now as i64 + later));
        claims[name] = seconds.unwrap_or_else(|| value.clone());
        if value.is_null() {
            claims.as_object_mut().unwrap().remove(name);
        }
    }
    claims
}

#[test]
fn a_token_counts_for_its_user_until_its_end() {
    let issuer = Issuer::new();
    for header in [json!({"alg": "ES256", "kid": "k"}), json!({"alg": "ES256"})] {
        let token = issuer.sign(&header, &claims(&json!({})));
        let bearer = rules().check(&token, &issuer.keys()).unwrap();
        assert_eq!(bearer.user, "alice");
        let left = bearer.lifetime.as_secs();
        assert!((125..=130).contains(&left), "{left} s");
    }
}

#[test]
fn cve_2026_33557_a_token_with_anything_wrong_is_refused() {
    let (issuer, other) = (Issuer::new(), Issuer::new());
    let header = json!({"alg": "ES256", "kid": "k"});
    let wrong_claims = [
        json!({"exp": -31}),
        json!({"exp": null}),
        json!({"nbf": 40}),
        json!({"aud": "other"}),
        json!({"aud": null}),
        json!({"iss": "https://id.example.org"}),
        json!({"iss": null}),
        json!({"sub": null}),
        json!({"sub": " "}),
    ];
    let mut wrong: Vec<String> = wrong_claims
        .iter()
        .map(|changes| issuer.sign(&header, &claims(changes)))
        .collect();
    let good = claims(&json!({}));
    wrong.push(other.sign(&header, &good));
    wrong.push(issuer.sign(&json!({"alg": "ES256", "kid": "unknown"}), &good));
    wrong.push(issuer.sign(&json!({"alg": "ES384", "kid": "k"}), &good));
    for (name, value) in [
        ("crit", json!(["x"])),
        ("crit", json!([])),
        ("crit", json!(["b64"])),
        ("b64", json!(false)),
    ] {
        wrong.push(issuer.sign(&json!({"alg": "ES256", name: value}), &good));
    }
    for alg in ["none", "None", "HS256", "RS256"] {
        wrong.push(issuer.sign(&json!({"alg": alg, "kid": "k"}), &good));
    }
    // The signature of a shared secret that is no secret: the public key.
    let head = encoded(json!({"alg": "HS256", "kid": "k"}).to_string());
    let signed = format!("{head}.{}", encoded(good.to_string()));
    let key =
        aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, issuer.0.public_key().as_ref());
    let signature = aws_lc_rs::hmac::sign(&key, signed.as_bytes());
    wrong.push(format!("{signed}.{}", encoded(signature)));
    let unsigned = encoded(json!({"alg": "none"}).to_string());
    wrong.push(format!("{unsigned}.{}.", encoded(good.to_string())));
    wrong.extend(["", ".", "..", "a.b.c", "x"].map(str::to_owned));
    let mut changed = issuer.sign(&header, &good);
    changed.insert(changed.len() - 40, 'A');
    wrong.push(changed);
    for token in wrong {
        let found = rules().check(&token, &issuer.keys());
        assert!(found.is_err(), "{token} is taken: {found:?}");
    }
}

#[test]
fn without_an_expected_audience_a_token_must_have_none() {
    let issuer = Issuer::new();
    let rules = TokenRules {
        audiences: Vec::new(),
        ..rules()
    };
    for (audience, is_accepted) in [
        (json!(null), true),
        (json!("billing"), false),
        (json!(["a"]), false),
    ] {
        let token = issuer.sign(&json!({"alg": "ES256"}), &claims(&json!({"aud": audience})));
        assert_eq!(
            rules.check(&token, &issuer.keys()).is_ok(),
            is_accepted,
            "{audience}"
        );
    }
}

fn token_of(algorithm: &str, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let header = encoded(json!({"alg": algorithm}).to_string());
    let signed = format!("{header}.{}", encoded(claims(&json!({})).to_string()));
    format!("{signed}.{}", encoded(sign(signed.as_bytes())))
}

fn is_accepted(token: &str, key: &Value) -> bool {
    let keys = TokenKeys::parse(json!({"keys": [key]}).to_string().as_bytes());
    rules().check(token, &keys.unwrap()).is_ok()
}

/// A number as issuers write it: strictly, padded, with a sign byte, and without leading zeros.
fn spellings(number: &[u8]) -> [String; 4] {
    let digits: Vec<_> = number
        .iter()
        .copied()
        .skip_while(|byte| *byte == 0)
        .collect();
    [
        encoded(number),
        base64::prelude::BASE64_URL_SAFE.encode(number),
        base64::prelude::BASE64_STANDARD.encode([&[0], number].concat()),
        encoded(digits),
    ]
}

#[test]
fn an_rsa_key_may_have_a_leading_zero_and_padding() {
    use aws_lc_rs::{rsa, signature};
    let pair = rsa::KeyPair::generate(rsa::KeySize::Rsa2048).unwrap();
    let token = token_of("RS256", |message| {
        let mut signed = vec![0; pair.public_modulus_len()];
        let random = SystemRandom::new();
        pair.sign(&signature::RSA_PKCS1_SHA256, &random, message, &mut signed)
            .unwrap();
        signed
    });
    let modulus = pair.public_key().modulus();
    for n in spellings(modulus.big_endian_without_leading_zero()) {
        let key = json!({"kty": "RSA", "n": n, "e": "AAEAAQ=="});
        assert!(is_accepted(&token, &key), "{key}");
        let other = json!({"kty": "RSA", "n": n, "e": "AQAB", "alg": "RS512"});
        assert!(!is_accepted(&token, &other));
    }
}

#[test]
fn each_curve_proves_the_tokens_of_its_own_key() {
    use aws_lc_rs::signature::{ECDSA_P384_SHA384_FIXED_SIGNING, ECDSA_P521_SHA512_FIXED_SIGNING};
    for (algorithm, curve, signing) in [
        ("ES256", "P-256", &ECDSA_P256_SHA256_FIXED_SIGNING),
        ("ES384", "P-384", &ECDSA_P384_SHA384_FIXED_SIGNING),
        ("ES512", "P-521", &ECDSA_P521_SHA512_FIXED_SIGNING),
    ] {
        let token_by = |pair: &EcdsaKeyPair| {
            token_of(algorithm, |message| {
                let signature = pair.sign(&SystemRandom::new(), message);
                signature.unwrap().as_ref().to_vec()
            })
        };
        let mut pairs = std::iter::repeat_with(|| EcdsaKeyPair::generate(signing).unwrap());
        let forged = token_by(&pairs.next().unwrap());
        let pair = pairs
            .find(|pair| pair.public_key().as_ref()[1] == 0)
            .unwrap();
        let point = &pair.public_key().as_ref()[1..];
        let (x, y) = point.split_at(point.len() / 2);
        for (x, y) in spellings(x).into_iter().zip(spellings(y)) {
            let key = json!({"kty": "EC", "crv": curve, "x": x, "y": y, "alg": algorithm});
            assert!(is_accepted(&token_by(&pair), &key), "{key}");
            assert!(!is_accepted(&forged, &key), "{key}");
        }
    }
}

#[test]
fn an_edwards_key_proves_a_token() {
    let pair = aws_lc_rs::signature::Ed25519KeyPair::generate().unwrap();
    let token = token_of("EdDSA", |message| pair.sign(message).as_ref().to_vec());
    let x = base64::prelude::BASE64_URL_SAFE.encode(pair.public_key());
    assert!(is_accepted(
        &token,
        &json!({"kty": "OKP", "crv": "Ed25519", "x": x})
    ));
}

#[test]
fn keys_come_from_files_and_by_https() {
    for good in [
        "file:///etc/keys.json",
        "https://id.example/keys",
        "http://127.0.0.1:1/k",
        "http://[::1]/k",
    ] {
        assert!(Place::parse(good).is_ok(), "{good}");
    }
    for wrong in [
        "",
        "/etc/keys.json",
        "http://id.example/keys",
        "ftp://x/y",
        "file://host/x",
        "http://127.0.0.1.example/",
    ] {
        assert!(Place::parse(wrong).is_err(), "{wrong}");
    }
    for wrong in [
        "",
        "{}",
        r#"{"keys":[]}"#,
        r#"{"keys":[{"kty":"oct","k":"YQ"}]}"#,
    ] {
        assert!(TokenKeys::parse(wrong.as_bytes()).is_err(), "{wrong}");
    }
}
