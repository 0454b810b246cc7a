//! The certificate, the users and the ACLs of a cluster that runs with `--secured`.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use rustls::{ClientConfig, RootCertStore};
use strandline_wire::ApiKey;

/// The key of the listener's users, which `rotate_password` changes.
pub const USERS_KEY: &str = "listener.name.sasl_ssl.plain.sasl.jaas.config";

/// Each password is the name of its user, but for the guest's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum User {
    /// A super user, who only creates the ACLs.
    Root,
    Operator,
    Application,
    /// Has no ACLs. The number is the generation of its password.
    Guest(u32),
}

impl User {
    /// The user with the fewest ACLs who may send a request.
    pub fn of_request(key: i16) -> Self {
        match ApiKey::try_from(key) {
            Ok(
                ApiKey::CreateAcls
                | ApiKey::DescribeAcls
                | ApiKey::CreatePartitions
                | ApiKey::UnregisterBroker,
            ) => Self::Root,
            Ok(
                ApiKey::CreateTopics
                | ApiKey::DeleteTopics
                | ApiKey::DeleteRecords
                | ApiKey::DescribeConfigs
                | ApiKey::IncrementalAlterConfigs
                | ApiKey::AlterPartitionReassignments
                | ApiKey::ElectLeaders
                | ApiKey::AlterReplicaLogDirs
                | ApiKey::DescribeLogDirs,
            ) => Self::Operator,
            _ => Self::Application,
        }
    }

    /// The message of PLAIN.
    pub fn credentials(self) -> String {
        match self {
            Self::Guest(generation) => format!("\0Guest\0{generation}"),
            user => format!("\0{user:?}\0{user:?}"),
        }
    }
}

// Kafka's codes.
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
pub const CLUSTER: i8 = 4;
const TRANSACTIONAL_ID: i8 = 5;
const READ: i8 = 3;
const WRITE: i8 = 4;
const CREATE: i8 = 5;
const DELETE: i8 = 6;
const ALTER: i8 = 7;
const CLUSTER_ACTION: i8 = 9;
const ALTER_CONFIGS: i8 = 11;

/// User, resource type and operation. An ACL is about all resources of its type.
pub const ACLS: [(&str, i8, i8); 13] = [
    // The HTTP listener has no authentication.
    ("ANONYMOUS", CLUSTER, ALTER),
    ("Broker", CLUSTER, CLUSTER_ACTION),
    ("Application", TOPIC, READ),
    ("Application", TOPIC, WRITE),
    ("Application", GROUP, READ),
    ("Application", TRANSACTIONAL_ID, WRITE),
    ("Operator", TOPIC, CREATE),
    ("Operator", TOPIC, DELETE),
    // To name a dead-letter topic.
    ("Operator", TOPIC, WRITE),
    ("Operator", TOPIC, ALTER_CONFIGS),
    ("Operator", GROUP, ALTER_CONFIGS),
    ("Operator", CLUSTER, ALTER),
    ("Operator", CLUSTER, ALTER_CONFIGS),
];

/// The users of the listener for clients and brokers.
pub fn users(guest_generation: u32) -> String {
    format!(
        "PlainLoginModule required username=Broker password=Broker user_Broker=Broker user_Root=Root \
         user_Operator=Operator user_Application=Application user_Guest={guest_generation};"
    )
}

pub struct Security {
    pub client: Arc<ClientConfig>,
    /// The lines that every node adds to its properties.
    pub settings: String,
}

impl Security {
    /// Writes one self-signed certificate for all `hosts` into `directory`.
    pub fn new(directory: &Path, hosts: impl Iterator<Item = Ipv4Addr>) -> Result<Self> {
        let made = rcgen::generate_simple_self_signed(
            hosts.map(|host| host.to_string()).collect::<Vec<_>>(),
        )?;
        let store = directory.join("node.pem");
        std::fs::write(&store, made.signing_key.serialize_pem() + &made.cert.pem())?;
        let mut roots = RootCertStore::empty();
        roots.add(made.cert.der().clone())?;
        let client = ClientConfig::builder_with_provider(
            rustls::crypto::aws_lc_rs::default_provider().into(),
        )
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
        let (store, users) = (store.display(), users(0));
        let settings = format!(
            "listener.security.protocol.map=SASL_SSL:SASL_SSL,CONTROLLER:SASL_SSL
ssl.keystore.location={store}
ssl.truststore.location={store}
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
{USERS_KEY}={users}
sasl.mechanism.controller.protocol=SCRAM-SHA-256
listener.name.controller.sasl.enabled.mechanisms=SCRAM-SHA-256
listener.name.controller.sasl.jaas.config=ScramLoginModule required username=Controller password=Controller;
listener.name.controller.connections.max.reauth.ms=5000
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:Root;User:Controller
strandline.http.readers=User:ANONYMOUS
"
        );
        Ok(Self {
            client: client.into(),
            settings,
        })
    }
}
