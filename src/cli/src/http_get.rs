//! One request over HTTP/1.1 to a broker's own HTTP listener, with TLS and a login where the client's settings have them.

use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use strandline_security::ClientSecurity;
use strandline_security::sasl::Mechanism;
use strandline_tools::client_options;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// How long the listener may take to accept.
const CONNECT: Duration = Duration::from_secs(5);

/// How a command reaches the pages of brokers.
#[derive(Clone, Debug, clap::Args)]
pub struct Pages {
    /// Address of a process's HTTP listener, with https:// in front where it has TLS. For the tiered storage of a whole cluster, the
    /// addresses of all brokers, separated by commas; a command that needs one process uses the first.
    #[arg(long, default_value = "127.0.0.1:9644")]
    pub http: String,
    /// A properties file with client settings.
    #[arg(long, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
}

impl Pages {
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        let all = self.http.split(',').map(str::trim);
        all.filter(|address| !address.is_empty())
    }

    /// The address for a command that any one broker serves for the whole cluster.
    pub fn first_address(&self) -> &str {
        self.addresses().next().unwrap_or(&self.http)
    }

    /// The body of a page; any status but 200 is an error.
    pub async fn read(&self, address: &str, path: &str) -> Result<String, String> {
        self.call("GET", address, path).await
    }

    /// The body of the response to a request without a body; any status but 200 is an error.
    pub async fn call(&self, method: &str, address: &str, path: &str) -> Result<String, String> {
        match self.send(method, address, path).await? {
            (200, body) => Ok(body),
            (status, body) => Err(format!(
                "{} responded with {status}: {body}",
                url(address, path)
            )),
        }
    }

    /// Status and body of a page.
    pub async fn get(&self, address: &str, path: &str) -> Result<(u16, String), String> {
        self.send("GET", address, path).await
    }

    async fn send(&self, method: &str, address: &str, path: &str) -> Result<(u16, String), String> {
        let url = url(address, path);
        let is_secure = url.starts_with("https://");
        let place = address.split("://").last().unwrap_or(address);
        let place = place.trim_end_matches('/');
        let security = self.security(is_secure)?;
        let failed = |e: std::io::Error| format!("{url}: {e}");
        let unreachable = |e: std::io::Error| {
            format!(
                "{url}: {e} (--http is the broker's strandline.http.listener, and the broker must run)"
            )
        };
        let late = |_| std::io::ErrorKind::TimedOut.into();
        let host = place.rsplit_once(':').map_or(place, |(host, _)| host);
        let stream = strandline_net::connect(place, CONNECT).await;
        let securing = security.secure(stream.map_err(unreachable)?, host);
        let secured = tokio::time::timeout(CONNECT, securing).await;
        let mut stream = secured.map_err(late).flatten().map_err(unreachable)?;
        let login = security.login().await.map_err(|e| format!("{url}: {e}"))?;
        let login = login.map_or(String::new(), |(mechanism, login)| {
            let password = login.password.expose();
            let proof = match mechanism {
                Mechanism::Bearer => format!("Bearer {password}"),
                _ => format!(
                    "Basic {}",
                    STANDARD.encode(format!("{}:{password}", login.user))
                ),
            };
            format!("Authorization: {proof}\r\n")
        });
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {place}\r\n{login}Connection: close\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await.map_err(failed)?;
        stream.flush().await.map_err(failed)?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.map_err(failed)?;
        let answer = String::from_utf8_lossy(&answer);
        let malformed = || format!("{url}: the response is not HTTP");
        let (head, body) = answer.split_once("\r\n\r\n").ok_or_else(malformed)?;
        let status = head
            .split(' ')
            .nth(1)
            .and_then(|s| s.parse().ok())
            .ok_or_else(malformed)?;
        Ok((status, body.to_owned()))
    }

    /// The client's settings, as far as they suit the address: no password goes to a listener without TLS that belongs to one with it.
    fn security(&self, is_secure: bool) -> Result<ClientSecurity, String> {
        let options = client_options(self.command_config.as_deref(), "strandline");
        let own = options.map_err(|failure| failure.stderr.unwrap_or_default())?;
        match (is_secure, own.security.has_tls()) {
            (true, false) => {
                let only_tls = |key: &str| (key == "security.protocol").then(|| "SSL".to_owned());
                ClientSecurity::from_properties(&only_tls).map_err(|e| e.to_string())
            }
            (false, true) => Ok(ClientSecurity::default()),
            _ => Ok(own.security),
        }
    }
}

/// The whole address of a page.
fn url(address: &str, path: &str) -> String {
    let scheme = if address.contains("://") {
        ""
    } else {
        "http://"
    };
    format!("{scheme}{}{path}", address.trim_end_matches('/'))
}
