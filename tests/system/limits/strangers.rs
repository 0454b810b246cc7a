//! Connections that never log in: what they cost, and that others do not notice them.

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use strandline_client::Client;
use strandline_security::authority::Authority;
use strandline_security::{ClientSecurity, Secret};
use strandline_wire::batch::RecordToWrite;
use strandline_wire::compression::Compression;
use tokio::net::TcpStream;

use crate::process::Process;
use crate::{Failure, Options, memory};

const SECRET: &str = "a-secret-of-this-test-which-is-long-enough";
const PASSWORD: &str = "alice-secret";
/// Handshakes at once.
const AT_ONCE: usize = 100;
/// A client that has logged in waits no longer for an answer.
const PATIENCE: Duration = Duration::from_secs(1);

pub fn properties() -> Vec<(String, String)> {
    let users = format!(
        "PlainLoginModule required username=\"alice\" password=\"{PASSWORD}\" user_alice=\"{PASSWORD}\";"
    );
    let properties = [
        ("listeners", "SASL_SSL://127.0.0.1:0"),
        ("strandline.authority.secret", SECRET),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("listener.name.sasl_ssl.plain.sasl.jaas.config", &users),
    ];
    properties
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .to_vec()
}

pub async fn load(options: &Options, process: &Process) -> Result<(), Failure> {
    let address = process.address.clone().ok_or("no listener")?;
    let authority = Authority::from_secret(&Secret::new(SECRET))?;
    let login = format!("PlainLoginModule required username=\"alice\" password=\"{PASSWORD}\";");
    let security = ClientSecurity::from_properties(&|key| match key {
        "security.protocol" => Some("SASL_SSL".into()),
        "ssl.truststore.certificates" => Some(authority.certificate().to_owned()),
        "sasl.mechanism" => Some("PLAIN".into()),
        "sasl.jaas.config" => Some(login.clone()),
        _ => None,
    })?;
    let mut client = Client::connect_secured(&address, &security).await?;
    client.create_topic("t", 1, &[]).await?;
    let before = memory(process.broker.id(), "VmRSS:")?;
    let mut strangers = Vec::with_capacity(options.strangers);
    while strangers.len() < options.strangers {
        let greeting = (0..AT_ONCE).map(|_| async {
            let stream = TcpStream::connect(&address).await?;
            security.secure(stream, "127.0.0.1").await
        });
        strangers.extend(try_join_all(greeting).await?);
    }
    let record = RecordToWrite {
        value: Some("x".into()),
        ..RecordToWrite::default()
    };
    let mut longest = Duration::ZERO;
    for _ in 0..200 {
        let began = Instant::now();
        let records = std::slice::from_ref(&record);
        client.produce("t", 0, Compression::None, records).await?;
        longest = longest.max(began.elapsed());
    }
    let after = memory(process.broker.id(), "VmRSS:")?;
    println!(
        "{} connections that have not logged in: {before} MB before, {after} MB with them; a produce beside them took {longest:?} at most",
        strangers.len()
    );
    if after.saturating_sub(before) > options.limit {
        return Err(format!("they take more than {} MB", options.limit).into());
    }
    if longest > PATIENCE {
        return Err("others notice them".into());
    }
    Ok(())
}
