//! Links between the members of a cluster: mutual TLS, or none. A peer without a certificate that belongs here is refused before a
//! byte of the quorum's protocol is read.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use tokio::net::TcpStream;

use crate::stream::Stream;
use crate::tls::client::ClientTls;
use crate::tls::server::{Accepted, ServerTls};
use crate::tls::{Properties, TlsError, TlsSource};

/// Both sides of every link, by the controllers' listener.
#[derive(Default)]
pub struct LinkSecurity {
    /// `None`: PLAINTEXT.
    tls: ArcSwapOption<BothSides>,
    /// The users that a certificate may stand for; `None`: every certificate of a trusted authority will do.
    members: Option<HashSet<String>>,
}

struct BothSides {
    source: TlsSource,
    server: ServerTls,
    client: ClientTls,
}

impl BothSides {
    fn read(properties: Properties<'_>) -> Result<TlsSource, TlsError> {
        TlsSource::read(&|key| match key {
            "ssl.client.auth" => Some("required".to_owned()),
            _ => properties(key),
        })
    }

    fn new(source: TlsSource) -> Result<Self, TlsError> {
        Ok(Self {
            server: ServerTls::new(&source)?,
            client: ClientTls::new(&source)?,
            source,
        })
    }
}

impl LinkSecurity {
    /// Links with TLS. `members` are principals, each `Type:name`.
    pub fn with_tls(
        properties: Properties<'_>,
        members: Option<HashSet<String>>,
    ) -> Result<Self, TlsError> {
        let both = BothSides::new(BothSides::read(properties)?)?;
        Ok(Self {
            tls: ArcSwapOption::from_pointee(both),
            members,
        })
    }

    /// Reads the files again; gives whether new links have another certificate now.
    pub fn follow(&self, properties: Properties<'_>) -> Result<bool, TlsError> {
        let Some(current) = self.tls.load_full() else {
            return Ok(false);
        };
        let source = BothSides::read(properties)?;
        if source == current.source {
            return Ok(false);
        }
        self.tls.store(Some(Arc::new(BothSides::new(source)?)));
        Ok(true)
    }

    /// The side that was dialled. The kind of an error is `InvalidData` where the peer does not belong here.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Stream> {
        let Some(tls) = self.tls.load_full() else {
            return Ok(Stream::Plain(stream));
        };
        let Accepted {
            stream, principal, ..
        } = tls.server.accept(stream).await?;
        let principal = principal
            .as_ref()
            .map_or("", |principal| principal.as_str());
        if self
            .members
            .as_ref()
            .is_none_or(|all| all.contains(principal))
        {
            return Ok(stream);
        }
        let reason = format!("{principal} is no member of this cluster (super.users)");
        Err(io::Error::new(io::ErrorKind::InvalidData, reason))
    }

    /// The side that dials `host`.
    pub async fn connect(&self, stream: TcpStream, host: &str) -> io::Result<Stream> {
        let Some(tls) = self.tls.load_full() else {
            return Ok(Stream::Plain(stream));
        };
        tls.client.connect(stream, host).await
    }
}
