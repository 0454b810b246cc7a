//! A request together with the user who made it.

use std::collections::HashMap;
use std::io;
use std::os::unix::fs::FileExt;
use std::panic::AssertUnwindSafe;

use minicbor::{Decode, Encode};
use strandline_node::security::peer::Peer;
use strandline_security::Principal;
use strandline_types::Piece;
use strandline_types::sync::Mutex;
use strandline_wire::ApiKey;
use strandline_wire::frame::{RequestFrame, ResponseFrame};

use super::ForwardError;
use crate::RequestHandler;
use crate::registry::SchemaRegistry;
use crate::response::Answer;

const SIZE_PREFIX_BYTES: usize = 4;

pub(super) type Ticket = [u64; 2];

#[derive(Encode, Decode)]
pub(crate) struct Envelope {
    #[n(0)]
    principal: String,
    #[n(1)]
    host: String,
    #[n(2)]
    listener: String,
    #[cbor(n(3), with = "minicbor::bytes")]
    frame: Vec<u8>,
}

impl Envelope {
    pub fn new(peer: &Peer, frame: &[u8]) -> Self {
        Self {
            principal: peer.principal.to_string(),
            host: peer.host.to_string(),
            listener: peer.listener.to_string(),
            frame: frame.to_vec(),
        }
    }

    pub fn open(self) -> Result<(Peer, Vec<u8>), ForwardError> {
        let mut peer = Peer::new(self.host.into(), self.listener.into());
        peer.principal = Principal::parse(&self.principal).ok_or(ForwardError::Principal)?;
        Ok((peer, self.frame))
    }

    /// Takes the same path as a request from a listener.
    pub async fn serve(self, handler: &RequestHandler) -> Result<Vec<u8>, ForwardError> {
        let (peer, frame) = self.open()?;
        let request = RequestFrame::decode(frame.into());
        let request = request.map_err(|e| ForwardError::Rejected(e.to_string()))?;
        if request.api_key == ApiKey::Produce as i16 {
            handler.wait_for_quota(&peer, request.clone()).await;
        }
        let pending = handler.begin(&peer, request).await;
        match pending
            .map_err(|e| ForwardError::Rejected(e.to_string()))?
            .await
        {
            Answer::Frame(frame) | Answer::ColdFrame(frame) => {
                let read = tokio::task::spawn_blocking(move || read_frame(&frame)).await;
                Ok(read.map_err(io::Error::from)??)
            }
            Answer::Nothing => Err(ForwardError::NoResponse),
            Answer::Close(disconnect) => Err(ForwardError::Rejected(disconnect.reason)),
        }
    }
}

/// The bytes behind the size prefix. Blocks.
fn read_frame(frame: &ResponseFrame) -> io::Result<Vec<u8>> {
    let (mut all, mut skipped) = (Vec::with_capacity(frame.len()), SIZE_PREFIX_BYTES);
    for part in &frame.parts {
        match part {
            Piece::Bytes(bytes) => all.extend_from_slice(
                bytes
                    .get(std::mem::take(&mut skipped)..)
                    .unwrap_or_default(),
            ),
            Piece::File(range) => {
                let start = all.len();
                all.resize(start + range.length, 0);
                range
                    .file
                    .read_exact_at(all.get_mut(start..).unwrap_or_default(), range.position)?;
            }
        }
    }
    Ok(all)
}

/// The envelopes of requests in flight, until their receivers collect them, and the state of the schema registry.
#[derive(Default)]
pub struct Outbox {
    envelopes: Mutex<HashMap<Ticket, Envelope>>,
    /// The released `Services` can get no further field. The released `Outbox` is unwind safe.
    pub(crate) registry: AssertUnwindSafe<SchemaRegistry>,
}

/// Withdraws its envelope when dropped.
pub(super) struct Posted<'a> {
    outbox: &'a Outbox,
    pub ticket: Ticket,
}

impl Outbox {
    pub(super) fn post(&self, envelope: Envelope) -> Posted<'_> {
        let ticket = rand::random();
        self.envelopes.lock().entry(ticket).or_insert(envelope);
        Posted {
            outbox: self,
            ticket,
        }
    }

    pub(super) fn take(&self, ticket: Ticket) -> Option<Envelope> {
        self.envelopes.lock().remove(&ticket)
    }
}

impl Drop for Posted<'_> {
    fn drop(&mut self) {
        self.outbox.take(self.ticket);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_envelope_is_collected_once_and_only_while_its_sender_waits() {
        let (outbox, peer) = (Outbox::default(), Peer::new("h".into(), "HTTP".into()));
        let posted = outbox.post(Envelope::new(&peer, b"request"));
        assert!(outbox.take([0, 0]).is_none());
        assert_eq!(outbox.take(posted.ticket).unwrap().frame, b"request");
        assert!(outbox.take(posted.ticket).is_none());
        let cancelled = outbox.post(Envelope::new(&peer, b"request")).ticket;
        assert!(outbox.take(cancelled).is_none());
    }
}
