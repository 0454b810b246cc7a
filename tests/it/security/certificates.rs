//! Certificates that are revoked or outside their time, and key stores that change while a broker runs.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer,
    KeyIdMethod, KeyPair, RevokedCertParams,
};

use super::*;

const REVOKED: &str = "strandline.ssl.crl.location";
const DAY: Duration = Duration::from_secs(24 * 3600);

/// A key with its chain.
pub(super) struct Holder {
    pub issuer: Issuer<'static, KeyPair>,
    pub chain: String,
}

pub(super) fn leaf(serial: u64) -> CertificateParams {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params
        .distinguished_name
        .push(DnType::CommonName, serial.to_string());
    params.serial_number = Some(serial.into());
    params
}

fn authority(serial: u64) -> CertificateParams {
    let mut params = leaf(serial);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

impl Holder {
    pub fn root() -> Self {
        let (params, key) = (authority(1), KeyPair::generate().unwrap());
        let chain = params.self_signed(&key).unwrap().pem();
        Self {
            issuer: Issuer::new(params, key),
            chain,
        }
    }

    pub fn sign(&self, params: CertificateParams) -> Self {
        let key = KeyPair::generate().unwrap();
        let chain = params.signed_by(&key, &self.issuer).unwrap().pem() + &self.chain;
        Self {
            issuer: Issuer::new(params, key),
            chain,
        }
    }

    pub fn revoke(&self, serials: &[u64]) -> String {
        let now = SystemTime::now();
        let revoked = serials.iter().map(|serial| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: now.into(),
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update: now.into(),
            next_update: (now + DAY).into(),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).unwrap().pem().unwrap()
    }

    fn client(&self, root: &Self, revoked: &str) -> ClientSecurity {
        security(&[
            ("security.protocol", "SSL"),
            ("ssl.truststore.certificates", &root.chain),
            ("ssl.keystore.key", &self.issuer.key().serialize_pem()),
            ("ssl.keystore.certificate.chain", &self.chain),
            (REVOKED, revoked),
        ])
    }

    /// A broker whose certificate has the serial number 2.
    async fn broker(&self, revoked: &str) -> TestBroker {
        let own = self.sign(leaf(2));
        TestBroker::start(&[
            ("listeners", "SSL://127.0.0.1:0"),
            ("ssl.client.auth", "required"),
            ("ssl.truststore.certificates", &self.chain),
            ("ssl.keystore.key", &own.issuer.key().serialize_pem()),
            ("ssl.keystore.certificate.chain", &own.chain),
            (REVOKED, revoked),
        ])
        .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_chain_is_refused_and_loses_its_connections() {
    let (root, file) = (Holder::root(), tempfile::NamedTempFile::new().unwrap());
    let path = file.path().to_str().unwrap();
    std::fs::write(path, root.revoke(&[])).unwrap();
    let broker = root.broker(path).await;
    let address = broker.address();
    let holders = [
        root.sign(leaf(3)),
        root.sign(authority(4)).sign(leaf(5)),
        root.sign(leaf(6)),
    ];
    let clients = holders.each_ref().map(|holder| holder.client(&root, ""));
    let mut connections = Vec::new();
    for client in &clients {
        let mut connection = Connection::open_secured(&address, client).await.unwrap();
        assert!(is_answered(&mut connection).await);
        connections.push(connection);
    }
    std::fs::write(path, root.revoke(&[2, 3, 4])).unwrap();
    // These clients have tickets of their sessions.
    eventually("the broker has the list", || async {
        (!is_admitted(&address, &clients[0]).await).then_some(())
    })
    .await;
    for (index, is_good) in [false, false, true].into_iter().enumerate() {
        assert_eq!(
            is_admitted(&address, &clients[index]).await,
            is_good,
            "{index}"
        );
        assert_eq!(
            is_answered(&mut connections[index]).await,
            is_good,
            "{index}"
        );
    }
    expect_disconnect("certificate is revoked").await;
    let refused = Connection::open_secured(&address, &holders[2].client(&root, path)).await;
    assert!(
        refused.err().unwrap().to_string().contains("Revoked"),
        "a client checks its server"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_counts_within_its_time_also_on_an_open_connection_and_a_resumed_one() {
    let root = Holder::root();
    let broker = root.broker("").await;
    let (address, now) = (broker.address(), SystemTime::now());
    let valid = |from: SystemTime, until: SystemTime| {
        let mut params = leaf(3);
        (params.not_before, params.not_after) = (from.into(), until.into());
        root.sign(params).client(&root, "")
    };
    let brief = valid(now - DAY, now + Duration::from_secs(5));
    let mut connection = Connection::open_secured(&address, &brief).await.unwrap();
    assert!(is_answered(&mut connection).await);
    for (from, reason) in [
        (now + DAY, "not valid yet"),
        (now - 2 * DAY, "certificate expired"),
    ] {
        assert!(!is_admitted(&address, &valid(from, from + DAY)).await);
        expect_disconnect(reason).await;
    }
    eventually("no session is resumed", || async {
        (!is_admitted(&address, &brief).await).then_some(())
    })
    .await;
    assert!(!is_answered(&mut connection).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_store_is_replaced_by_a_link_or_by_a_setting_and_connections_stay() {
    let [first, second, third] = [(); 3].map(|()| Certificates::new());
    let link = first.path("current.pem");
    let point_at = |files: &Certificates| {
        std::os::unix::fs::symlink(files.issue("broker"), first.path("next")).unwrap();
        std::fs::rename(first.path("next"), &link).unwrap();
    };
    point_at(&first);
    let broker = start_with_users(&[
        (
            "listeners",
            "SASL_PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0",
        ),
        ("inter.broker.listener.name", "SASL_PLAINTEXT"),
        ("ssl.keystore.location", link.to_str().unwrap()),
    ])
    .await;
    let address = &broker.addresses()[1];
    let mut old = Connection::open_secured(address, &first.client(""))
        .await
        .unwrap();
    let expect_shown = async |files: &Certificates| {
        eventually("the listener has the new certificate", || async {
            is_admitted(address, &files.client("")).await.then_some(())
        })
        .await;
    };
    point_at(&second);
    expect_shown(&second).await;
    let key = third.issue("broker");
    alter_configs(
        &broker,
        &format!("--broker 1 --add-config listener.name.ssl.ssl.keystore.location={key}"),
    )
    .await;
    expect_shown(&third).await;
    assert!(is_answered(&mut old).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trusted_certificate_that_is_no_ca_admits_only_itself() {
    use rcgen::KeyUsagePurpose::{DigitalSignature, KeyEncipherment};
    let (root, other) = (Holder::root(), Holder::root());
    let with = |mut params: CertificateParams, is_ca, usage| {
        (params.is_ca, params.key_usages) = (is_ca, usage);
        params
    };
    let ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let trusted = [
        other.sign(leaf(3)),
        other.sign(with(leaf(4), IsCa::ExplicitNoCa, vec![])),
        other.sign(with(leaf(5), ca, vec![DigitalSignature])),
    ];
    let leaves = trusted
        .iter()
        .map(|holder| holder.chain.replace(&other.chain, ""));
    let leaves: String = leaves.collect();
    let own = root.sign(leaf(2));
    let broker = TestBroker::start(&[
        ("listeners", "SSL://127.0.0.1:0"),
        ("ssl.client.auth", "required"),
        ("ssl.truststore.certificates", &(leaves + &root.chain)),
        ("ssl.keystore.key", &own.issuer.key().serialize_pem()),
        ("ssl.keystore.certificate.chain", &own.chain),
    ])
    .await;
    let admits =
        async |holder: &Holder| is_admitted(&broker.address(), &holder.client(&root, "")).await;
    for (index, holder) in trusted.iter().enumerate() {
        assert!(admits(holder).await, "{index}");
        assert!(!admits(&holder.sign(leaf(9))).await, "{index}");
    }
    for (usage, is_good) in [(DigitalSignature, true), (KeyEncipherment, false)] {
        let holder = root.sign(with(leaf(6), IsCa::ExplicitNoCa, vec![usage]));
        assert_eq!(admits(&holder).await, is_good);
    }
}
