use std::num::NonZeroU32;

use super::client::{ClientExchange, Login, ServerError};
use super::scram::{credential, salted_password};
use super::*;

/// A credential as `kafka-configs` makes it.
fn credential_from(
    mechanism: ScramMechanism,
    password: &str,
    salt: Vec<u8>,
    rounds: NonZeroU32,
) -> ScramCredential {
    let salted = salted_password(mechanism, password, &salt, rounds);
    credential(mechanism, &salted, salt, rounds.get() as i32)
}

/// One user, `alice`, with the password `a,b=c`.
struct Alice;

impl Credentials for Alice {
    fn password(&self, user: &str) -> Option<Secret> {
        (user == "alice").then(|| Secret::new("a,b=c"))
    }

    fn scram(&self, user: &str, mechanism: ScramMechanism) -> Option<ScramCredential> {
        let rounds = NonZeroU32::new(4096).unwrap();
        (user == "alice").then(|| credential_from(mechanism, "a,b=c", b"salt".to_vec(), rounds))
    }

    fn delegation_token(&self, id: &str, mechanism: ScramMechanism) -> Option<DelegatedLogin> {
        let rounds = NonZeroU32::new(4096).unwrap();
        (id == "token").then(|| DelegatedLogin {
            owner: Principal::user("alice"),
            credential: credential_from(mechanism, "hmac", b"salt".to_vec(), rounds),
            lifetime: Duration::from_secs(5),
        })
    }

    fn bearer(&self, token: &str) -> Result<Bearer, TokenError> {
        if token != "a,b=c" {
            return Err(TokenError::Refused("wrong".into()));
        }
        Ok(Bearer {
            user: "alice".into(),
            lifetime: Duration::from_secs(5),
        })
    }

    fn pepper(&self) -> &[u8] {
        b"pepper"
    }
}

fn log_in(mechanism: Mechanism, user: &str, password: &str) -> Result<Principal, SaslError> {
    let login = Login {
        user: user.into(),
        password: Secret::new(password),
        by_delegation_token: false,
    };
    exchange(mechanism, login).map(|authenticated| authenticated.principal)
}

fn exchange(mechanism: Mechanism, login: Login) -> Result<Authenticated, SaslError> {
    let (mut client, mut message) = ClientExchange::begin(mechanism, login, "client".into());
    let mut server = Exchange::new(mechanism, "server".into());
    loop {
        match server.answer(&message, &Alice)? {
            Reply::Challenge(challenge) => {
                message = client
                    .answer(&challenge)
                    .unwrap()
                    .expect("the exchange goes on");
            }
            Reply::Authenticated(authenticated) => {
                assert_eq!(client.answer(&authenticated.last), Ok(None));
                return Ok(authenticated);
            }
        }
    }
}

#[test]
fn a_user_logs_in_with_the_password_and_no_other() {
    let by_password = Mechanism::ALL
        .into_iter()
        .filter(|m| *m != Mechanism::Bearer);
    for mechanism in by_password {
        assert_eq!(
            log_in(mechanism, "alice", "a,b=c"),
            Ok(Principal::user("alice"))
        );
        for (user, password) in [("alice", "a,b=d"), ("bob", "a,b=c"), ("a=l,ice", "x")] {
            let refused = Err(SaslError::Credentials(user.into()));
            assert_eq!(
                log_in(mechanism, user, password),
                refused,
                "{}",
                mechanism.name()
            );
        }
    }
}

#[test]
fn a_token_says_who_its_bearer_is_and_how_long() {
    let login = |user: &str, password: &str, by_delegation_token| Login {
        user: user.into(),
        password: Secret::new(password),
        by_delegation_token,
    };
    let scram = Mechanism::Scram(ScramMechanism::Sha256);
    for (mechanism, login) in [
        (Mechanism::Bearer, login("", "a,b=c", false)),
        (scram, login("token", "hmac", true)),
    ] {
        let known = exchange(mechanism, login).unwrap();
        assert_eq!(known.principal, Principal::user("alice"));
        assert_eq!(known.lifetime, Some(Duration::from_secs(5)));
        assert_eq!(known.delegation_token.is_some(), mechanism == scram);
    }
    // A token is no user, and a user no token.
    for (name, password, by_token) in [("token", "hmac", false), ("alice", "a,b=c", true)] {
        let refused = exchange(scram, login(name, password, by_token));
        assert_eq!(refused, Err(SaslError::Credentials(name.into())));
    }
    let refused = exchange(Mechanism::Bearer, login("", "x", false));
    assert_eq!(
        refused,
        Err(SaslError::Token(TokenError::Refused("wrong".into())))
    );
}

/// RFC 7677, section 3.
#[test]
fn the_example_of_the_standard() {
    struct User;
    impl Credentials for User {
        fn password(&self, _: &str) -> Option<Secret> {
            None
        }
        fn scram(&self, _: &str, mechanism: ScramMechanism) -> Option<ScramCredential> {
            use base64::Engine;
            let salt = base64::prelude::BASE64_STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==");
            let rounds = NonZeroU32::new(4096).unwrap();
            Some(credential_from(mechanism, "pencil", salt.unwrap(), rounds))
        }
        fn delegation_token(&self, _: &str, _: ScramMechanism) -> Option<DelegatedLogin> {
            None
        }
        fn bearer(&self, _: &str) -> Result<Bearer, TokenError> {
            Err(TokenError::Malformed(String::new()))
        }
        fn pepper(&self) -> &[u8] {
            &[]
        }
    }
    let nonce = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0".to_owned();
    let mut server = Exchange::new(Mechanism::Scram(ScramMechanism::Sha256), nonce);
    let challenge = server.answer(b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO", &User);
    let expected =
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
    assert_eq!(challenge, Ok(Reply::Challenge(expected.into())));
    let last = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    let authenticated = Reply::Authenticated(Authenticated {
        principal: Principal::user("user"),
        last: b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=".to_vec(),
        lifetime: None,
        delegation_token: None,
    });
    assert_eq!(server.answer(last.as_bytes(), &User), Ok(authenticated));
}

#[test]
fn an_exchange_is_not_replayed_and_nobody_acts_as_another() {
    let mechanism = Mechanism::Scram(ScramMechanism::Sha512);
    let mut server = Exchange::new(mechanism, "one".into());
    server.answer(b"n,,n=alice,r=x", &Alice).unwrap();
    let replayed = server.answer(b"c=biws,r=xtwo,p=AAAA", &Alice);
    assert_eq!(replayed, Err(SaslError::Nonce));
    // An exchange that has failed begins anew.
    assert!(server.answer(b"c=biws,r=xone,p=AAAA", &Alice).is_err());
    let other = Exchange::Plain.answer(b"root\0alice\0a,b=c", &Alice);
    assert!(matches!(other, Err(SaslError::AuthorizationId { .. })));
    let same = Exchange::Plain.answer(b"alice\0alice\0a,b=c", &Alice);
    assert!(matches!(same, Ok(Reply::Authenticated(_))));
}

#[test]
fn a_stranger_is_challenged_like_a_user_and_always_with_the_same_salt() {
    let mechanism = Mechanism::Scram(ScramMechanism::Sha256);
    let challenge = |user: &str| {
        let message = format!("n,,n={user},r=x");
        Exchange::new(mechanism, "y".into()).answer(message.as_bytes(), &Alice)
    };
    assert_eq!(challenge("bob"), challenge("bob"));
    assert_ne!(challenge("bob"), challenge("eve"));
}

#[test]
fn messages_that_make_no_sense_are_refused() {
    for mechanism in Mechanism::ALL {
        for message in [
            &b""[..],
            b"\xff",
            b"n",
            b"n,,",
            b"p=tls-unique,,n=alice,r=x",
            b"n,,n=alice",
            b"n,,n=,r=x",
            b"n,,n=a=b,r=x",
            b"n,b,n=alice,r=x",
            b"\0\0",
            b"\0alice\0",
            b"alice\0a,b=c",
            b"\0alice\0a,b=c\0",
        ] {
            let answer = Exchange::new(mechanism, "y".into()).answer(message, &Alice);
            assert!(
                matches!(answer, Err(SaslError::Malformed(_))),
                "{message:?}: {answer:?}"
            );
        }
    }
}

#[test]
fn cve_2026_10143_a_server_cannot_make_a_client_work_for_long() {
    let begin = || {
        let login = Login {
            user: "alice".into(),
            password: Secret::new("x"),
            by_delegation_token: false,
        };
        let mechanism = Mechanism::Scram(ScramMechanism::Sha256);
        ClientExchange::begin(mechanism, login, "mine".into()).0
    };
    let rounds = begin().answer(b"r=mine1,s=AAAA,i=4000000000");
    assert_eq!(rounds, Err(ServerError::Iterations(4_000_000_000)));
    for wrong in [
        &b"r=other,s=AAAA,i=4096"[..],
        b"r=mine,s=!,i=4096",
        b"r=mine,s=AAAA,i=0",
        b"",
    ] {
        assert!(matches!(
            begin().answer(wrong),
            Err(ServerError::Malformed(_))
        ));
    }
    let mut client = begin();
    client.answer(b"r=mine1,s=AAAA,i=4096").unwrap();
    assert_eq!(client.answer(b"v=AAAA"), Err(ServerError::Signature));
}
