//! `strandline dev --secure`: an authority, a certificate, a user and the file by which clients log in, all new at each start.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use strandline_security::authority::{Authority, AuthorityError};
use strandline_types::escape_property;

/// The name of the only user, who may do everything.
pub(super) const USER: &str = "dev";

/// A command has these exactly if the broker is secured.
pub(super) const VARIABLES: [&str; 4] = [
    "CLIENT_PROPERTIES",
    "SSL_CA_LOCATION",
    "SASL_USERNAME",
    "SASL_PASSWORD",
];

pub(super) struct Secured {
    /// The broker's.
    pub properties: Vec<(&'static str, String)>,
    /// The clients' properties file.
    pub client_config: PathBuf,
    pub password: String,
    trusted: PathBuf,
}

impl Secured {
    /// Writes the files into `data`, where only this machine's user can read them.
    pub fn new(data: &Path, listen: &str) -> Result<Self, String> {
        let failed = |error: AuthorityError| format!("--secure: {error}");
        let host = listen.rsplit_once(':').map_or(listen, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let mut hosts = vec!["localhost", "127.0.0.1", "::1"];
        if !matches!(host, "" | "0.0.0.0" | "::") && !hosts.contains(&host) {
            hosts.push(host);
        }
        let authority = Authority::new("strandline dev").map_err(failed)?;
        let issued = authority.issue("localhost", &hosts).map_err(failed)?;
        let password = format!("{:032x}", rand::random::<u128>());
        let at = |name: &str| data.join(name);
        let (trusted, key, client_config) =
            (at("ca.pem"), at("broker.pem"), at("client.properties"));
        let earlier = std::fs::read_to_string(&client_config).unwrap_or_default();
        let is_own = earlier.contains(&format!("PlainLoginModule required username=\"{USER}\""));
        if let Some(path) = [&trusted, &key, &client_config]
            .iter()
            .find(|path| !is_own && path.exists())
        {
            return Err(format!(
                "--secure: {} is not from an earlier start, and would be replaced; give another --data",
                path.display()
            ));
        }
        let client = format!(
            "security.protocol=SASL_SSL\n\
             ssl.truststore.type=PEM\n\
             ssl.truststore.location={}\n\
             sasl.mechanism=PLAIN\n\
             sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username=\"{USER}\" \
             password=\"{password}\";\n",
            escape_property(&trusted.to_string_lossy())
        );
        write(&client_config, &client)?;
        write(&trusted, authority.certificate())?;
        write(&key, &issued.key_store())?;
        let users = format!(
            "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"{USER}\" password=\"{password}\" \
             user_{USER}=\"{password}\";"
        );
        let properties = vec![
            ("ssl.keystore.location", key.display().to_string()),
            ("ssl.truststore.location", trusted.display().to_string()),
            (
                "sasl.enabled.mechanisms",
                "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512".to_owned(),
            ),
            ("sasl.mechanism.inter.broker.protocol", "PLAIN".to_owned()),
            ("listener.name.http.plain.sasl.jaas.config", users.clone()),
            ("listener.name.sasl_ssl.plain.sasl.jaas.config", users),
            ("strandline.http.security.protocol", "SASL_SSL".to_owned()),
            (
                "authorizer.class.name",
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
            ),
            ("super.users", format!("User:{USER}")),
        ];
        Ok(Self {
            properties,
            client_config,
            password,
            trusted,
        })
    }

    /// The values of [`VARIABLES`].
    pub fn variables(&self) -> impl Iterator<Item = (&'static str, String)> {
        VARIABLES.into_iter().zip([
            self.client_config.display().to_string(),
            self.trusted.display().to_string(),
            USER.to_owned(),
            self.password.clone(),
        ])
    }
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("--secure: {}: {error}", path.display());
    // One of an earlier start may have other rights.
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(failed(error)),
        _ => {}
    }
    let mut options = OpenOptions::new();
    let file = options.write(true).create_new(true).mode(0o600).open(path);
    let mut file = file.map_err(failed)?;
    file.write_all(text.as_bytes()).map_err(failed)
}
