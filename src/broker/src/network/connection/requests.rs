//! Turns a connection's frames into requests, and begins them in order.

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use strandline_api::response::{Answer, PendingResponse};
use strandline_api::{ConnectionAdmission, RequestHandler};
use strandline_node::runtime::stop;
use strandline_node::security::peer::Peer;
use strandline_node::telemetry::disconnects::{Cause, RequestedApi};
use strandline_remote::relay::Ticket;
use strandline_security::ReadHalf;
use strandline_wire::ApiId;
use strandline_wire::frame::RequestFrame;
use strandline_wire::primitive::DecodeError;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::end::{End, close};
use super::held;
use super::login::{Login, Passage};
use super::reading::FrameReader;
use super::writing::{Kind, Queued};
use crate::network::table::InFlight;

/// A frame that has been read, and whose turn has not come yet.
enum Step {
    Request(Peer, RequestFrame, Option<RequestedApi>, InFlight),
    Answer(PendingResponse),
}

/// The frames of a connection, after its authentication.
struct Requests<'a> {
    handler: &'a RequestHandler,
    peer: Peer,
    login: Box<Login>,
    frames: FrameReader<'a>,
    admission: ConnectionAdmission,
    /// After a failed authentication: the steps that are left, instead of further frames.
    last: Option<Vec<Step>>,
}

impl Requests<'_> {
    /// `None` at the end. A step with a ticket must wait for it.
    async fn next(&mut self) -> Result<Option<(Step, Option<Ticket>)>, End> {
        if let Some(last) = &mut self.last {
            return Ok(last.pop().map(|step| (step, None)));
        }
        let shared = self.handler.services();
        let most = self.login.most_frame_bytes(shared.node.max_request_bytes());
        self.frames.count_for(self.peer.request_holder());
        let Some(length) = self.frames.read_head(most).await? else {
            return Ok(None);
        };
        let in_flight = self.login.begin_request();
        self.admission.note_pause(|| in_flight.pause_before());
        let api = requested_api(self.frames.head(length));
        self.wait_for_quotas(length, api).await;
        let (frame, memory_wait) = self.frames.read_frame(length).await?;
        let peer = &mut self.peer;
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
        let mut peer = peer.clone();
        peer.set_memory_wait(memory_wait);
        let ticket = self
            .handler
            .admit_frame(&mut self.admission, &mut peer, &mut request);
        Ok(Some((Step::Request(peer, request, api, in_flight), ticket)))
    }

    /// Waits while the client is throttled. The frame has no shared memory yet, and the rest of it
    /// stays in the socket.
    async fn wait_for_quotas(&mut self, length: usize, api: Option<RequestedApi>) {
        let peer = &self.peer;
        peer.has_sent();
        peer.wait_while_muted().await;
        if !self.login.is_authenticated() {
            return;
        }
        let is_first_produce = Kind::of(api) == Kind::Produce && !peer.has_produced();
        if peer.holder().is_named() && !is_first_produce {
            return;
        }
        let head = RequestFrame::decode(Bytes::copy_from_slice(self.frames.head(length)));
        let Ok(head) = head else { return };
        let principal = peer.principal.to_string();
        peer.holder().set_name(&principal, head.client_id_str());
        if is_first_produce {
            self.handler.wait_for_quota(peer, head).boxed().await;
        }
    }
}

async fn begin(handler: &RequestHandler, step: Step) -> Result<Queued, End> {
    let (peer, request, api, in_flight) = match step {
        Step::Request(peer, request, api, in_flight) => (peer, request, api, in_flight),
        Step::Answer(answer) => {
            return Ok(Queued {
                answer,
                kind: Kind::Other,
                _in_flight: None,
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
        kind: Kind::of(api),
        _in_flight: Some(in_flight),
    })
}

/// The rest of a connection whose requests wait for the relay. Ends by itself after the connection is closed.
type HeldRequests<'a> = BoxFuture<'a, Result<(), End>>;

/// Returns at the end, or at the first request that waits for the relay.
pub(super) async fn read_requests<'a>(
    handler: &'a RequestHandler,
    peer: Peer,
    login: Box<Login>,
    reader: &'a mut ReadHalf,
    queue: mpsc::Sender<Queued>,
    closed: &'a CancellationToken,
) -> Result<Option<HeldRequests<'a>>, End> {
    let shared = handler.services();
    let idle = shared.node.connections_max_idle();
    let mut requests = Requests {
        handler,
        frames: FrameReader::new(reader, &shared.memory, peer.holder().clone(), idle),
        peer,
        login,
        admission: ConnectionAdmission::default(),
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
fn requested_api(frame: &[u8]) -> Option<RequestedApi> {
    let (key, rest) = frame.split_first_chunk()?;
    let (version, _) = rest.split_first_chunk()?;
    Some(RequestedApi {
        key: i16::from_be_bytes(*key),
        version: i16::from_be_bytes(*version),
    })
}
