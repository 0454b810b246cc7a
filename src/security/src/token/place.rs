//! Where keys and tokens come from: `https://…`, `file:///…`, or `http://…` on this machine.

use std::path::PathBuf;
use std::time::Duration;

use strandline_types::Secret;
use strandline_types::redact_url;
use tokio::io::AsyncReadExt;
use url::{Host, Url};

use crate::http;
use crate::jaas::JaasConfig;
use crate::tls::client::ClientTls;
use crate::tls::{TlsError, TlsSource};

/// Time for an answer.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Largest answer or file.
const MOST_BYTES: u64 = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place(Inner);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Inner {
    File(PathBuf),
    /// With TLS settings of its own, or with the CAs of the machine.
    Http(Url, Option<Box<TlsSource>>),
}

/// A request for a token, instead of a plain read.
pub(super) struct Form<'a> {
    pub user: &'a str,
    pub password: &'a Secret,
    pub fields: Vec<(&'static str, &'a str)>,
}

impl Place {
    pub fn parse(text: &str) -> Result<Self, String> {
        let url = Url::parse(text.trim());
        let text = redact_url(text);
        let url = url.map_err(|e| format!("{text}: {e}"))?;
        let is_here = match url.host() {
            Some(Host::Domain(name)) => name == "localhost",
            Some(Host::Ipv4(address)) => address.is_loopback(),
            Some(Host::Ipv6(address)) => address.is_loopback(),
            None => false,
        };
        match url.scheme() {
            "file" => {
                let path = url.to_file_path();
                let path = path.map_err(|()| format!("{text}: no path of this machine"))?;
                Ok(Self(Inner::File(path)))
            }
            "https" => Ok(Self(Inner::Http(url, None))),
            "http" if is_here => Ok(Self(Inner::Http(url, None))),
            "http" => Err(format!(
                "{text}: the response could be forged in transit; use https"
            )),
            _ => Err(format!(
                "{text}: begins neither with https:// nor with file://"
            )),
        }
    }

    /// Applies the `ssl.*` options of a login module to HTTPS requests (KIP-768).
    pub fn with_tls_of(self, module: Option<&JaasConfig>) -> Result<Self, TlsError> {
        let module = module.filter(|module| module.options_with("ssl.").next().is_some());
        match (self.0, module) {
            (Inner::Http(url, _), Some(module)) if url.scheme() == "https" => {
                let source = TlsSource::read(&|key| Some(module.option(key)?.expose().to_owned()))?;
                ClientTls::new(&source)?;
                Ok(Self(Inner::Http(url, Some(Box::new(source)))))
            }
            (inner, _) => Ok(Self(inner)),
        }
    }

    pub const fn is_file(&self) -> bool {
        matches!(self.0, Inner::File(_))
    }

    pub async fn read(&self) -> Result<Vec<u8>, String> {
        self.fetch(None).await
    }

    pub(super) async fn fetch(&self, form: Option<Form<'_>>) -> Result<Vec<u8>, String> {
        match &self.0 {
            Inner::File(path) => {
                let failed = |e: std::io::Error| format!("{}: {e}", path.display());
                let file = tokio::fs::File::open(path).await.map_err(failed)?;
                let mut bytes = Vec::new();
                let mut file = file.take(MOST_BYTES);
                file.read_to_end(&mut bytes).await.map_err(failed)?;
                Ok(bytes)
            }
            Inner::Http(url, source) => {
                let client = http::client_for(url, source.as_deref())?.timeout(TIMEOUT);
                let client = client.build().map_err(|e| http::describe(url, e))?;
                let request = match form {
                    None => client.get(url.clone()),
                    Some(form) => {
                        let mut body = url::form_urlencoded::Serializer::new(String::new());
                        body.extend_pairs(form.fields);
                        client
                            .post(url.clone())
                            .basic_auth(form.user, Some(form.password.expose()))
                            .header("content-type", "application/x-www-form-urlencoded")
                            .body(body.finish())
                    }
                };
                let received = http::receive(url, request, MOST_BYTES).await;
                match received.map_err(|error| error.to_string())? {
                    (status, bytes) if status.is_success() => Ok(bytes),
                    (status, _) => Err(format!("{}: {status}", url.host_str().unwrap_or_default())),
                }
            }
        }
    }
}
