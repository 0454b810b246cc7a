//! `--secured`: TLS, logins and access control on every listener, while the authority behind all certificates and the producers' user
//! are replaced again and again.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use rdkafka::ClientConfig;
use strandline_client::{Client, ClientError, ClientOptions, Connection};
use strandline_security::ClientSecurity;
use strandline_security::authority::Authority;
use strandline_security::sasl::scram::salted_password;
use strandline_types::Secret;
use strandline_types::scram::{ITERATIONS, ScramMechanism};
use strandline_wire::text;

use crate::workload::Notes;

const ADMIN: &str = "chaos-admin-password";
/// Between steps of a replacement. Every process that runs looks at its files within five seconds.
const STEP: Duration = Duration::from_secs(8);
/// Which authorities a secret has, one step after the other: the first signs.
const STEPS: [&[usize]; 6] = [&[0, 1], &[1, 0], &[1], &[1, 0], &[0, 1], &[0]];

/// A user of the producers.
pub struct Login {
    pub user: String,
    pub password: String,
}

struct Secured {
    directory: PathBuf,
    secrets: [String; 2],
    security: ClientSecurity,
    current: Mutex<Arc<Login>>,
}

static SECURED: OnceLock<Secured> = OnceLock::new();

fn login(number: u32) -> Arc<Login> {
    Arc::new(Login {
        user: format!("producer-{number}"),
        password: format!("{:032x}", rand::random::<u128>()),
    })
}

fn failed(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// Makes the files of all histories; from now on every connection is secured.
pub fn prepare(directory: &Path) -> Result<(), String> {
    fs::create_dir_all(directory).map_err(failed)?;
    let directory = directory.canonicalize().map_err(failed)?;
    let secrets = [(); 2].map(|()| format!("{:032x}", rand::random::<u128>()));
    let mut trusted = String::new();
    for secret in &secrets {
        let authority = Authority::from_secret(&Secret::new(secret.as_str())).map_err(failed)?;
        trusted.push_str(authority.certificate());
    }
    let file = directory.join("ca.pem");
    fs::write(&file, trusted).map_err(failed)?;
    let file = file.display().to_string();
    let security = ClientSecurity::from_properties(&|key| match key {
        "security.protocol" => Some("SASL_SSL".into()),
        "ssl.truststore.location" => Some(file.clone()),
        "sasl.mechanism" => Some("PLAIN".into()),
        "sasl.jaas.config" => Some(format!(
            "PlainLoginModule required username=\"admin\" password=\"{ADMIN}\";"
        )),
        _ => None,
    });
    let secured = Secured {
        directory,
        secrets,
        security: security.map_err(failed)?,
        current: Mutex::new(login(0)),
    };
    secured.sign_with(&[0])?;
    SECURED
        .set(secured)
        .map_err(|_| "prepared twice".to_owned())
}

impl Secured {
    fn sign_with(&self, which: &[usize]) -> Result<(), String> {
        let secrets: Vec<&str> = which.iter().map(|i| self.secrets[*i].as_str()).collect();
        let (new, file) = (
            self.directory.join("authority.new"),
            self.directory.join("authority"),
        );
        fs::write(&new, secrets.join(" ")).map_err(failed)?;
        fs::rename(new, file).map_err(failed)
    }

    /// Gives whether the change is made: without a controller, the answer has an error for each entry.
    async fn alter(&self, bootstrap: &str, change: Change<'_>) -> Result<bool, ClientError> {
        let options = ClientOptions {
            client_id: "chaos-security".into(),
            security: self.security.clone(),
            ..ClientOptions::default()
        };
        let cluster = strandline_client::Cluster::new(bootstrap, options);
        match change {
            Change::Rights => {
                // Everybody who has logged in may use topics and groups.
                let everything = [(2, "*"), (3, "*"), (4, "kafka-cluster")];
                let entries = everything.map(|(kind, name)| {
                    AclCreation::default()
                        .with_resource_type(kind)
                        .with_resource_name(text(name))
                        .with_resource_pattern_type(3)
                        .with_principal(text("User:*"))
                        .with_host(text("*"))
                        .with_operation(2)
                        .with_permission_type(3)
                });
                let request = m::CreateAclsRequest::default().with_creations(entries.to_vec());
                let answer = cluster.call_any("createAcls", &request).await?;
                Ok(answer.results.iter().all(|r| r.error_code == 0))
            }
            Change::Add(login) => {
                let (salt, mechanism) = (rand::random::<[u8; 24]>(), ScramMechanism::Sha512);
                let least = *ITERATIONS.start();
                let rounds = u32::try_from(least).ok().and_then(|n| n.try_into().ok());
                let rounds = rounds.expect("there are rounds");
                let salted = salted_password(mechanism, &login.password, &salt, rounds);
                let added = ScramCredentialUpsertion::default()
                    .with_name(text(&login.user))
                    .with_mechanism(mechanism.code())
                    .with_iterations(least)
                    .with_salt(salt.to_vec().into())
                    .with_salted_password(salted.into());
                let request =
                    m::AlterUserScramCredentialsRequest::default().with_upsertions(vec![added]);
                let answer = cluster.call_any("addUser", &request).await?;
                Ok(answer.results.iter().all(|r| r.error_code == 0))
            }
            Change::Remove(login) => {
                let removed = ScramCredentialDeletion::default()
                    .with_name(text(&login.user))
                    .with_mechanism(ScramMechanism::Sha512.code());
                let request =
                    m::AlterUserScramCredentialsRequest::default().with_deletions(vec![removed]);
                let answer = cluster.call_any("removeUser", &request).await?;
                // An earlier attempt may have removed the user.
                let gone = [0, strandline_wire::ErrorCode::ResourceNotFound.code()];
                Ok(answer.results.iter().all(|r| gone.contains(&r.error_code)))
            }
        }
    }

    /// Tries until it is done; gives whether it was, before the history stops.
    async fn insist(&self, bootstrap: &str, notes: &Notes, change: Change<'_>) -> bool {
        while !notes.stopped() {
            if self.alter(bootstrap, change).await.unwrap_or(false) {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        false
    }
}

#[derive(Clone, Copy)]
enum Change<'a> {
    Rights,
    Add(&'a Login),
    Remove(&'a Login),
}

/// The listeners for clients and brokers at a host, and the properties that secure them.
pub fn properties(host: &str) -> (String, String) {
    let Some(secured) = SECURED.get() else {
        return (format!("PLAINTEXT://{host}:9092"), String::new());
    };
    let authority = secured.directory.join("authority");
    let lines = format!(
        "listener.security.protocol.map=SASL_SSL:SASL_SSL,INTERNAL:SSL,CONTROLLER:SSL\n\
         inter.broker.listener.name=INTERNAL\nlistener.name.internal.ssl.client.auth=required\n\
         strandline.authority.secret=${{file:{}}}\nsasl.enabled.mechanisms=SCRAM-SHA-512,PLAIN\n\
         listener.name.sasl_ssl.plain.sasl.jaas.config=PlainLoginModule required user_admin=\"{ADMIN}\";\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:admin;User:CN=broker\n",
        authority.display()
    );
    let listeners = format!("SASL_SSL://{host}:9092,INTERNAL://{host}:9094");
    (listeners, lines)
}

/// Adds the login of an administrator.
pub fn configure(config: &mut ClientConfig) {
    if let Some(secured) = SECURED.get() {
        let trusted = secured.directory.join("ca.pem");
        config
            .set("security.protocol", "sasl_ssl")
            .set("ssl.ca.location", trusted.display().to_string())
            .set("sasl.mechanism", "PLAIN")
            .set("sasl.username", "admin")
            .set("sasl.password", ADMIN);
    }
}

/// Adds the login of the producers as it is now. Its user stays as long as the login is held.
pub fn configure_producer(config: &mut ClientConfig) -> Option<Arc<Login>> {
    let secured = SECURED.get()?;
    let login = secured.current.lock().expect("no holder panics").clone();
    config
        .set("sasl.mechanism", "SCRAM-SHA-512")
        .set("sasl.username", &login.user)
        .set("sasl.password", &login.password);
    Some(login)
}

/// Whether producers have another user by now.
pub fn is_replaced(login: Option<&Arc<Login>>) -> bool {
    let current = SECURED
        .get()
        .map(|s| s.current.lock().expect("no holder panics"));
    match (current, login) {
        (Some(current), Some(login)) => !Arc::ptr_eq(&current, login),
        _ => false,
    }
}

/// A connection of an administrator.
pub async fn open(address: &str) -> Result<Connection, ClientError> {
    match SECURED.get() {
        Some(secured) => Connection::open_secured(address, &secured.security).await,
        None => Connection::open(address).await,
    }
}

/// How an administrator connects.
pub fn security() -> ClientSecurity {
    let secured = SECURED.get();
    secured.map_or_default(|s| s.security.clone())
}

pub async fn connect(address: &str) -> Result<Client, ClientError> {
    match SECURED.get() {
        Some(secured) => Client::connect_secured(address, &secured.security).await,
        None => Client::connect(address).await,
    }
}

/// Makes the first user, before any producer comes.
pub async fn begin(bootstrap: &str, notes: &Notes) {
    let Some(secured) = SECURED.get() else {
        return;
    };
    let first = secured.current.lock().expect("no holder panics").clone();
    secured.insist(bootstrap, notes, Change::Rights).await;
    secured.insist(bootstrap, notes, Change::Add(&first)).await;
}

/// Replaces the authority and the user until faults are over; gives how often each was replaced.
pub async fn replace(bootstrap: String, notes: Arc<Notes>) -> Result<(u32, u32), String> {
    let (mut authorities, mut users) = (0, 0);
    let Some(secured) = SECURED.get() else {
        return Ok((0, 0));
    };
    let mut steps = STEPS.iter().cycle();
    while !notes.settles() {
        for step in steps.by_ref().take(STEPS.len() / 2) {
            secured.sign_with(step)?;
            tokio::time::sleep(STEP).await;
        }
        authorities += 1;
        let next = login(rand::random());
        if !secured.insist(&bootstrap, &notes, Change::Add(&next)).await {
            break;
        }
        let old = {
            let mut current = secured.current.lock().expect("no holder panics");
            std::mem::replace(&mut *current, next)
        };
        // Producers that have the old user end first.
        while Arc::strong_count(&old) > 1 && !notes.stopped() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        if secured
            .insist(&bootstrap, &notes, Change::Remove(&old))
            .await
        {
            users += 1;
        }
    }
    Ok((authorities, users))
}
