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
