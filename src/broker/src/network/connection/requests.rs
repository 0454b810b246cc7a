//! Turns a connection's frames into requests, and begins them in order.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use strandline_api::RequestHandler;
use strandline_api::response::{Answer, PendingResponse};
use strandline_node::limits::memory::Allowance;
use strandline_node::runtime::stop;
use strandline_node::security::peer::Peer;
use strandline_node::telemetry::disconnects::{Cause, RequestedApi};
use strandline_remote::relay::{RelayClient, Ticket};
use strandline_security::ReadHalf;
use strandline_wire::frame::RequestFrame;
use strandline_wire::primitive::DecodeError;
use strandline_wire::{ApiId, ApiKey};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::end::{End, close};
use super::held;
use super::login::{Login, Passage};
use super::reading::FrameReader;
use super::writing::Queued;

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
    /// Set from the first request that waits for the relay.
    is_held: bool,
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
        self.is_held |= ticket.is_some();
        let mut peer = peer.clone();
        if self.is_held {
            self.handler.prepay(&mut peer, &request);
        }
        Ok(Some((Step::Request(peer, request, api), ticket)))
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

/// The rest of a connection whose requests wait for the relay. Ends by itself after the connection is closed.
type HeldRequests<'a> = BoxFuture<'a, Result<(), End>>;

/// Returns at the end, or at the first request that waits for the relay.
pub(super) async fn read_requests<'a>(
    handler: &'a RequestHandler,
    peer: Peer,
    login: Login,
    reader: &'a mut ReadHalf,
    queue: mpsc::Sender<Queued>,
    closed: &'a CancellationToken,
) -> Result<Option<HeldRequests<'a>>, End> {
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
        is_held: false,
        last: None,
    };
    while let Some((step, ticket)) = requests.next().await? {
        if ticket.is_some() {
            return Ok(Some(read_held_requests(
                requests,
                (step, ticket),
                queue,
                closed,
            )));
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
    Ok(None)
}

fn read_held_requests<'a>(
    requests: Requests<'a>,
    first: (Step, Option<Ticket>),
    queue: mpsc::Sender<Queued>,
    closed: &'a CancellationToken,
) -> HeldRequests<'a> {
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
    let begin = move |step| begin(handler, step).boxed();
    let held = held::begin_in_order(steps.boxed(), begin, queue, closed).boxed();
    async move {
        tokio::select! {
            result = held => result,
            () = stop::after(closed, stop::ANSWERS) => Ok(()),
        }
    }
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
