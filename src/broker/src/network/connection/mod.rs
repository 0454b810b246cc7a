//! One client connection: frames in, answers out, in order.
//!
//! A reader task takes frames off the socket and begins each request; a writer task awaits the answers in that order and
//! writes them. Beginning a Produce hands its batches to their partitions, so pipelined produces share flushes; every
//! other request runs only when its turn to be answered comes. The queue between the two is short: a client that does
//! not read its answers is not read from either. When the broker stops, nothing more is read; what has begun is answered,
//! if the client takes the answer in time. Once a request waits for the relay, all later ones pass through `held.rs`.

mod end;
mod held;
mod login;
mod reading;
mod sending;
mod session;
mod writing;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use strandline_remote::relay::{RelayClient, Ticket};
use strandline_security::ReadHalf;
use strandline_wire::frame::RequestFrame;
use strandline_wire::primitive::DecodeError;
use strandline_wire::{ApiId, ApiKey};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use end::{End, close};
use login::{Login, Passage};
use reading::FrameReader;
use strandline_api::RequestHandler;
use strandline_api::response::{Answer, PendingResponse};
use strandline_node::limits::memory::Allowance;
use strandline_node::runtime::stop;
use strandline_node::security::ListenerSecurity;
use strandline_node::security::peer::Peer;
use strandline_node::telemetry::disconnects::{Cause, RequestedApi};
use writing::{Queued, write_answers};

/// Requests of one connection whose answers are outstanding.
const PIPELINE: usize = 16;

/// Serves a connection until either side ends it.
pub async fn serve(
    handler: RequestHandler,
    stream: TcpStream,
    address: SocketAddr,
    listener: Arc<ListenerSecurity>,
    stop: CancellationToken,
) {
    let shared = handler.services();
    let _ = stream.set_nodelay(true);
    let mut peer = Peer::new(format!("/{}", address.ip()).into(), listener.name.clone());
    peer.port = address.port();
    let note = |end: End| match end {
        End::ByClient(error) => {
            tracing::debug!(peer = %address, %error, "a client closed its connection");
        }
        End::ByBroker(disconnect) => {
            (shared.node.metrics.disconnects).note(address, &listener.name, &disconnect);
            (shared.audit).note_disconnect(address, &listener.name, &disconnect);
        }
    };
    // Boxed, as all large parts here: an idle connection has memory for what it waits for, and for nothing else.
    let accepting = Box::pin(listener.accept(stream));
    let accepted = match stop.run_until_cancelled(accepting).await {
        Some(Ok(accepted)) => accepted,
        Some(Err(error)) => return note(error.into()),
        None => return,
    };
    let Some(principal) = accepted.principal else {
        let reason = "no rule has a user for the certificate (ssl.principal.mapping.rules)";
        return note(close(Cause::Tls, None, reason));
    };
    peer.principal = principal;
    let (mut reader, writer) = accepted.stream.into_split();
    let (queue, answers) = mpsc::channel(PIPELINE);
    // Each poll locks the token, so connections must not share one.
    let stop = stop.child_token();
    let closed = stop.child_token();
    let writing = Box::pin(async {
        let written = tokio::select! {
            written = write_answers(&handler, writer, answers) => written,
            () = stop::after(&stop, stop::ANSWERS) => Ok(()),
        };
        if let Err(end) = written {
            note(end);
            closed.cancel();
        }
    });
    let login = Login::new(listener.clone(), accepted.certificate);
    let reading = Box::pin(async {
        let reading = read_requests(&handler, peer.clone(), login, &mut reader, queue);
        let result = tokio::select! {
            result = reading => result,
            () = closed.cancelled() => Ok(()),
        };
        peer.ended().cancel();
        if let Err(end) = result {
            note(end);
        }
    });
    // The writer outlives the reader by the answers that are under way.
    tokio::join!(reading, writing);
    handler.connection_closed(&peer);
    drop_unread(&mut reader);
}

/// Reads and drops requests that will not be answered: a connection that is closed with unread bytes ends with a reset,
/// which would overtake the last answers.
fn drop_unread(reader: &mut ReadHalf) {
    const MOST_READS: usize = 64;
    let mut unread = [0; 16 << 10];
    for _ in 0..MOST_READS {
        if !matches!(reader.read(&mut unread).now_or_never(), Some(Ok(read)) if read > 0) {
            return;
        }
    }
}

/// A frame that has been read, and whose turn has not come yet.
enum Step {
    Request(Peer, RequestFrame, Option<RequestedApi>),
    Answer(PendingResponse),
}

/// The frames of a connection, after its authentication.
struct Requests<'a> {
    handler: &'a RequestHandler,
    peer: Peer,
    login: Login,
    frames: FrameReader<'a>,
    idle: Duration,
    relay_client: Option<Box<RelayClient>>,
    /// After a failed authentication: the steps that are left, instead of further frames.
    last: Option<Vec<Step>>,
}

impl Requests<'_> {
    /// `None` at the end. A step with a ticket must wait for it.
    async fn next(&mut self) -> Result<Option<(Step, Option<Ticket>)>, End> {
        if let Some(last) = &mut self.last {
            return Ok(last.pop().map(|step| (step, None)));
        }
        let (shared, peer) = (self.handler.services(), &mut self.peer);
        let most = self.login.most_frame_bytes(shared.node.max_request_bytes());
        let Some(frame) = self.frames.next(most, self.idle).await? else {
            return Ok(None);
        };
        peer.has_sent();
        // Checked here, because the answer to an earlier request may have muted the client.
        peer.wait_while_muted().await;
        let api = requested_api(&frame);
        match self.login.look(shared, peer, &frame, api)? {
            Passage::Handler => {}
            Passage::Answer(answer) => return Ok(Some((Step::Answer(answer), None))),
            Passage::Last(answer, disconnect) => {
                let closing = std::future::ready(Answer::Close(disconnect)).boxed();
                self.last = Some(vec![Step::Answer(closing)]);
                return Ok(Some((Step::Answer(answer), None)));
            }
        }
        let mut request = RequestFrame::decode(frame).map_err(|error| match api {
            // A header of a version that is not known here may look like anything.
            Some(api) if !is_supported(api) => {
                close(Cause::Unsupported, Some(api), DecodeError::Unsupported)
            }
            api => close(
                Cause::Malformed,
                api,
                format!("the request header: {error}"),
            ),
        })?;
        let ticket = self
            .handler
            .offer_to_relay(peer, &mut self.relay_client, &mut request);
        Ok(Some((Step::Request(peer.clone(), request, api), ticket)))
    }
}

async fn begin(handler: &RequestHandler, step: Step) -> Result<Queued, End> {
    let (peer, request, api) = match step {
        Step::Request(peer, request, api) => (peer, request, api),
        Step::Answer(answer) => {
            return Ok(Queued {
                answer,
                is_under_way: false,
            });
        }
    };
    let answer = handler
        .begin(&peer, request)
        .await
        .map_err(|error| match error {
            DecodeError::Unsupported => close(Cause::Unsupported, api, error),
            _ => close(Cause::Malformed, api, error),
        })?;
    Ok(Queued {
        answer,
        is_under_way: api.is_some_and(|api| api.key == ApiKey::Produce as i16),
    })
}

async fn read_requests(
    handler: &RequestHandler,
    peer: Peer,
    login: Login,
    reader: &mut ReadHalf,
    queue: mpsc::Sender<Queued>,
) -> Result<(), End> {
    let shared = handler.services();
    let mut requests = Requests {
        handler,
        peer,
        login,
        frames: FrameReader {
            socket: reader,
            memory: &shared.memory.requests,
            allowance: Allowance::default(),
            buffer: BytesMut::new(),
        },
        idle: shared.node.connections_max_idle(),
        relay_client: None,
        last: None,
    };
    while let Some((step, ticket)) = requests.next().await? {
        if ticket.is_some() {
            return read_held_requests(requests, (step, ticket), queue).await;
        }
        // Boxed: a connection that waits for a request would otherwise hold these kilobytes.
        if queue
            .send(begin(handler, step).boxed().await?)
            .await
            .is_err()
        {
            break;
        }
    }
    Ok(())
}

fn read_held_requests(
    requests: Requests<'_>,
    first: (Step, Option<Ticket>),
    queue: mpsc::Sender<Queued>,
) -> BoxFuture<'_, Result<(), End>> {
    let handler = requests.handler;
    let steps = futures::stream::try_unfold(
        (requests, Some(first)),
        |(mut requests, first)| async move {
            let next = match first {
                Some(first) => Some(first),
                None => requests.next().await?,
            };
            Ok(next.map(|(step, ticket)| ((step, ticket.map(Ticket::released)), (requests, None))))
        },
    );
    held::begin_in_order(
        steps.boxed(),
        move |step| begin(handler, step).boxed(),
        queue,
    )
    .boxed()
}

fn is_supported(api: RequestedApi) -> bool {
    let versions = ApiId::from_code(api.key).and_then(strandline_wire::api::versions);
    versions.is_some_and(|versions| versions.contains(&api.version))
}

/// Reads the API and the version from the first four bytes of a frame.
fn requested_api(frame: &Bytes) -> Option<RequestedApi> {
    let (key, rest) = frame.split_first_chunk()?;
    let (version, _) = rest.split_first_chunk()?;
    Some(RequestedApi {
        key: i16::from_be_bytes(*key),
        version: i16::from_be_bytes(*version),
    })
}
