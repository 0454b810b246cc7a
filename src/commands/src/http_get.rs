//! Requests to a broker's own HTTP listener, with TLS and authentication where the client's settings have them.

use std::error::Error;
use std::net::IpAddr;
use std::net::Ipv6Addr;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use reqwest::{Client, Method, redirect};
use strandline_broker::settings::Properties;
use strandline_metadata::config::BrokerConfig;
use strandline_security::ClientSecurity;
use strandline_security::sasl::Mechanism;
use strandline_tools::connections::{Protocol, explain_other_address};
use strandline_tools::{Failure, client_options};

/// For the look-up of the name, TCP and TLS together.
const CONNECT: Duration = Duration::from_secs(15);

/// For a page that the broker makes from its memory, the connection included.
pub(crate) const RESPONSE: Duration = Duration::from_secs(20);

/// For the choice between several brokers.
const PROBE: Duration = Duration::from_secs(3);

const POLL: Duration = Duration::from_millis(500);

/// After this time a destructive command names its cluster without the id.
const CLUSTER_ID: Duration = Duration::from_secs(5);

pub const HTTP_VARIABLE: &str = Protocol::Http.variable();

static DEFAULT_ADDRESS: LazyLock<String> = LazyLock::new(|| {
    let given = std::env::var(HTTP_VARIABLE).ok();
    given.unwrap_or_else(|| "127.0.0.1:9644".to_owned())
});

/// How a command reaches the pages of brokers.
#[derive(Clone, Debug, clap::Args)]
pub struct Pages {
    /// Address of a process's HTTP listener, with https:// in front where it has TLS. Several addresses are separated by
    /// commas. Default: that of the properties file, if the command has one, or STRANDLINE_HTTP, or those of the connection, or else 127.0.0.1:9644.
    #[arg(long)]
    pub http: Option<String>,
    /// A properties file with client settings. Default: STRANDLINE_COMMAND_CONFIG, or else that of the connection.
    #[arg(long, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
}

impl Pages {
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        let all = self
            .http
            .as_deref()
            .unwrap_or(&DEFAULT_ADDRESS)
            .split(',')
            .map(str::trim);
        all.filter(|address| !address.is_empty())
    }

    /// The address for a command that any one broker serves for the whole cluster.
    pub fn first_address(&self) -> &str {
        self.addresses().next().unwrap_or_default()
    }

    /// The body of a page; any status but 200 is an error.
    pub async fn read(&self, address: &str, path: &str) -> Result<String, String> {
        body_of_success(address, path, self.get(address, path).await?)
    }

    /// The result of a scan of the bucket, which takes as long as the bucket is large. The wait ends
    /// when the broker stops responding to probes. Any status but 200 is an error.
    pub async fn scan(&self, method: &str, address: &str, path: &str) -> Result<String, String> {
        tokio::select! {
            response = self.send(method, address, path, None) => body_of_success(address, path, response?),
            error = self.probe_until_silent(RESPONSE, address) => Err(error),
        }
    }

    /// As [`Self::scan`], for a JSON route of the first live broker. Parameters without a value are left out.
    pub async fn call<T: serde::de::DeserializeOwned>(
        &self,
        method: &str,
        route: &str,
        parameters: &[(&str, Option<&str>)],
    ) -> Result<T, String> {
        self.call_at(self.live_address().await, method, route, parameters)
            .await
    }

    /// The first address that can serve a request, or else the first that responds, or else the last one.
    pub async fn live_address(&self) -> &str {
        let mut addresses = self.addresses().peekable();
        let mut unavailable = None;
        while let Some(address) = addresses.next() {
            if addresses.peek().is_none() && unavailable.is_none() {
                return address;
            }
            if self
                .send_within(PROBE, "GET", address, "/livez")
                .await
                .is_ok()
            {
                if self.unavailability(address).await.is_none() {
                    return address;
                }
                unavailable.get_or_insert(address);
            }
        }
        unavailable.unwrap_or_default()
    }

    /// The reason, if the process responds with 503, as a broker does while it opens its logs.
    pub(crate) async fn unavailability(&self, address: &str) -> Option<String> {
        let response = self
            .send_within(PROBE, "GET", address, "/cluster/operations")
            .await;
        let (_, body) = response.ok().filter(|(status, _)| *status == 503)?;
        let reason = text_field(&body, "reason").unwrap_or(body);
        Some(format!("{address}: {reason}"))
    }

    /// For a command that waits: returns when a broker no longer responds with 503, or after `limit`.
    pub(crate) async fn wait_until_available(&self, limit: Duration) {
        let began = Instant::now();
        let mut printed = String::new();
        while began.elapsed() < limit
            && let Some(reason) = self.unavailability(self.live_address().await).await
        {
            if reason != printed {
                eprintln!("waiting: {reason}");
                printed = reason;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    pub(crate) async fn cluster_id(&self, address: &str) -> Option<String> {
        let response = self
            .send_within(CLUSTER_ID, "GET", address, "/cluster/status")
            .await;
        text_field(&response.ok()?.1, "cluster_id")
    }

    /// Without `--http`, a command that is given a node's file talks to that node.
    pub fn default_to_node(&mut self, properties: &Properties) -> Result<(), String> {
        if self.http.is_none() {
            let address = address_of_node(properties);
            self.http = Some(address.map_err(|failure| failure.stderr.unwrap_or_default())?);
        }
        Ok(())
    }

    pub async fn call_at<T: serde::de::DeserializeOwned>(
        &self,
        address: &str,
        method: &str,
        route: &str,
        parameters: &[(&str, Option<&str>)],
    ) -> Result<T, String> {
        let mut whole =
            reqwest::Url::parse(&url(address, route)?).map_err(|e| format!("--http: {e}"))?;
        whole.query_pairs_mut().extend_pairs(
            parameters
                .iter()
                .filter_map(|(name, value)| Some((name, (*value)?))),
        );
        let path = whole
            .query()
            .filter(|query| !query.is_empty())
            .map_or(route.to_owned(), |query| format!("{route}?{query}"));
        let response = self.call_with_body(method, address, &path, None).await;
        response.map_err(|failure| failure.stderr.unwrap_or_default())
    }

    /// For a JSON route. `path` includes the query.
    pub(crate) async fn call_with_body<T: serde::de::DeserializeOwned>(
        &self,
        method: &str,
        address: &str,
        path: &str,
        body: Option<String>,
    ) -> Result<T, Failure> {
        let route = path.split_once('?').map_or(path, |(route, _)| route);
        let response = tokio::select! {
            response = self.send(method, address, path, body) => response,
            error = self.probe_until_silent(RESPONSE, address) => Err(error),
        };
        let (status, body) = response.map_err(Failure::stderr)?;
        if let Some(reason) = text_field(&body, "reason").filter(|_| status != 200) {
            return Err(Failure::stderr(format!(
                "{reason} (HTTP status {status} from the broker)"
            )));
        }
        let body = body_of_success(address, route, (status, body)).map_err(Failure::stderr)?;
        serde_json::from_str(&body).map_err(|e| Failure::stderr(format!("{address}{route}: {e}")))
    }

    async fn probe_until_silent(&self, limit: Duration, address: &str) -> String {
        loop {
            tokio::time::sleep(limit / 4).await;
            // A rejected probe proves nothing: the listener limits its connections.
            let probe = self.send("GET", address, "/livez", None);
            if tokio::time::timeout(limit, probe).await.is_err() {
                return format!("{address}: no response within {limit:?}");
            }
        }
    }

    /// Status and body of a page.
    pub async fn get(&self, address: &str, path: &str) -> Result<(u16, String), String> {
        self.send_within(RESPONSE, "GET", address, path).await
    }

    pub(crate) async fn send_within(
        &self,
        limit: Duration,
        method: &str,
        address: &str,
        path: &str,
    ) -> Result<(u16, String), String> {
        let response = tokio::time::timeout(limit, self.send(method, address, path, None)).await;
        response.map_err(|_| format!("{address}: no response within {limit:?}"))?
    }

    async fn send(
        &self,
        method: &str,
        address: &str,
        path: &str,
        body: Option<String>,
    ) -> Result<(u16, String), String> {
        let url = url(address, path)?;
        let own = client_options(self.command_config.as_deref(), "strandline")
            .map_err(|failure| failure.stderr.unwrap_or_default())?
            .security;
        let is_secure = url.starts_with("https://");
        let transport = match (is_secure, own.has_tls()) {
            (false, _) => ClientSecurity::default(),
            (true, true) => own.clone(),
            (true, false) => {
                let only_tls = |key: &str| (key == "security.protocol").then(|| "SSL".to_owned());
                ClientSecurity::from_properties(&only_tls).map_err(|e| e.to_string())?
            }
        };
        // A password that belongs to a listener with TLS does not leave the machine without TLS.
        let security = if is_secure || !own.has_tls() || is_loopback(&url) {
            own
        } else {
            ClientSecurity::default()
        };
        let explain = || {
            if self.command_config.is_none() {
                explain_other_address(Protocol::Http, address);
            }
        };
        let failed = |error: reqwest::Error| {
            let causes = std::iter::successors(Some(&error as &dyn Error), |&cause| cause.source());
            let cause = causes.last().map_or_default(ToString::to_string);
            if cause.contains("UnknownIssuer") {
                explain();
                format!("{url}: {cause} (name the cluster's CA in the file of --command-config)")
            } else if error.is_connect() || error.is_builder() {
                format!(
                    "{url}: {cause} (--http is the broker's strandline.http.listener, and the broker must run)"
                )
            } else if !is_secure && cause.contains("invalid HTTP version") {
                explain();
                format!("{url}: the listener has TLS; put https:// in front of --http")
            } else {
                format!(
                    "{url}: no HTTP response: {cause} (--http is the broker's strandline.http.listener, not its Kafka port)"
                )
            }
        };
        // Credentials go to this address and to no other.
        let client = Client::builder()
            .no_proxy()
            .redirect(redirect::Policy::none());
        let client = match transport.tls() {
            Some(tls) => client.tls_backend_preconfigured(tls.config()),
            None => client.tls_certs_only([]),
        };
        let client = client.connect_timeout(CONNECT).tcp_keepalive(CONNECT);
        let client = client.build().map_err(failed)?;
        let method = Method::from_bytes(method.as_bytes()).map_err(|e| e.to_string())?;
        let mut request = client.request(method, &url);
        if let Some(body) = body {
            request = request.body(body);
        }
        let request = match security.login().await.map_err(|e| format!("{url}: {e}"))? {
            None => request,
            Some((Mechanism::Bearer, login)) => request.bearer_auth(login.password.expose()),
            Some((_, login)) => request.basic_auth(&login.user, Some(login.password.expose())),
        };
        let response = request.send().await.map_err(failed)?;
        let status = response.status().as_u16();
        if status == 401 {
            explain();
        }
        Ok((status, response.text().await.map_err(failed)?))
    }
}

/// The HTTP listener of a node's file, as seen from the node's machine.
pub(crate) fn address_of_node(properties: &Properties) -> Result<String, Failure> {
    let resolved = properties
        .resolved()
        .map_err(|e| Failure::stderr(e.to_string()))?;
    let file = BrokerConfig {
        file: resolved.to_map(),
        ..BrokerConfig::default()
    };
    let listener = file.get("strandline.http.listener").unwrap_or_default();
    let (host, port) = listener.rsplit_once(':').ok_or_else(|| {
        Failure::stderr(
            "strandline.http.listener: the node has no HTTP listener; name another one with --http",
        )
    })?;
    let host = if matches!(host, "" | "0.0.0.0" | "[::]") {
        "localhost"
    } else {
        host
    };
    let has_tls = file
        .get("strandline.http.security.protocol")
        .is_some_and(|protocol| protocol.to_uppercase().ends_with("SSL"));
    let scheme = if has_tls { "https" } else { "http" };
    Ok(format!("{scheme}://{host}:{port}"))
}

fn text_field(json: &str, name: &str) -> Option<String> {
    let value: serde_json::Value = serde_json::from_str(json).ok()?;
    Some(value.get(name)?.as_str()?.to_owned())
}

fn is_loopback(url: &str) -> bool {
    let url = reqwest::Url::parse(url).ok();
    let host = url
        .as_ref()
        .and_then(reqwest::Url::host_str)
        .unwrap_or_default()
        .trim_matches(['[', ']']);
    host == "localhost"
        || host
            .parse()
            .is_ok_and(|address: IpAddr| address.is_loopback())
}

pub fn body_of_success(
    address: &str,
    path: &str,
    response: (u16, String),
) -> Result<String, String> {
    match response {
        (200, body) => Ok(body),
        (status, body) => {
            let reason = text_field(&body, "reason").filter(|_| status == 503);
            let reason = reason.unwrap_or(body);
            Err(format!(
                "{} responded with {status}: {reason}",
                url(address, path)?
            ))
        }
    }
}

/// The whole address of a page.
fn url(address: &str, path: &str) -> Result<String, String> {
    if address.contains('@') {
        return Err("--http: put the user and the password into --command-config".to_owned());
    }
    let (scheme, place) = address.split_once("://").unwrap_or(("http", address));
    let parts = place.trim_end_matches('/').rsplit_once(':');
    let is_host = |host: &str| !host.is_empty() && !host.contains(['/', '?', '#']);
    match parts.filter(|(host, port)| is_host(host) && port.parse::<u16>().is_ok()) {
        Some((host, port)) if host.parse::<Ipv6Addr>().is_ok() => {
            Ok(format!("{scheme}://[{host}]:{port}{path}"))
        }
        Some((host, port)) => Ok(format!("{scheme}://{host}:{port}{path}")),
        None => Err(format!(
            "--http: '{address}' is not HOST:PORT (the broker's strandline.http.listener)"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_listener_that_never_responds_is_an_error() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let pages = Pages {
            http: Some(silent.local_addr().unwrap().to_string()),
            command_config: None,
        };
        let response = pages.send_within(
            Duration::from_millis(100),
            "GET",
            pages.first_address(),
            "/readyz",
        );
        let expected = format!("{}: no response within 100ms", pages.first_address());
        assert_eq!(response.await, Err(expected.clone()));
        let probing = pages.probe_until_silent(Duration::from_millis(100), pages.first_address());
        assert_eq!(probing.await, expected);
    }

    #[test]
    fn a_503_is_reported_with_its_reason_and_any_other_error_with_its_body() {
        let json = r#"{"reason":"the broker is starting"}"#;
        for (status, body, expected) in [
            (503, json, "the broker is starting"),
            (503, "a proxy's text", "a proxy's text"),
            (503, r#"{"reason":1}"#, r#"{"reason":1}"#),
            (500, json, json),
        ] {
            assert_eq!(
                body_of_success("a:1", "/p", (status, body.to_owned())),
                Err(format!("http://a:1/p responded with {status}: {expected}"))
            );
        }
        let success = body_of_success("a:1", "/p", (200, json.to_owned()));
        assert_eq!(success.as_deref(), Ok(json));
    }

    #[test]
    fn an_address_is_a_host_and_a_port_and_holds_no_password() {
        for (address, expected) in [
            ("a:1", "http://a:1/p"),
            ("https://a:1/", "https://a:1/p"),
            ("::1:9644", "http://[::1]:9644/p"),
            ("[::1]:9644", "http://[::1]:9644/p"),
        ] {
            assert_eq!(url(address, "/p").unwrap(), expected);
        }
        for address in ["", "a", ":1", "a:1/x", "a/x:1", "https://user:hunter2@a:1"] {
            let error = url(address, "/p").unwrap_err();
            assert!(
                error.starts_with("--http") && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}
