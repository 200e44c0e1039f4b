//! Serves read-only requests: ref advertisements, clones and fetches.
//!
//! Killing these processes loses nothing, so they are killed as soon as the client disconnects.

use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use rustix::process::Signal;
use surehook_core::listener::Slot;
use surehook_git::backend::Granted;
use surehook_git::pktline::{self, Decoder, FLUSH};
use surehook_git::process::GitProcess;
use tokio::io::AsyncReadExt as _;
use tokio::sync::OwnedSemaphorePermit;

use super::body::{BodyFault, Feed, Forwarding, Opening, RequestBody};
use super::client::{self, Client, Presence};
use super::reply::{self, Refused};
use super::request::{Caller, Version};
use super::{GitService, Phase, Service};

const PIECE_BYTES: usize = 64 * 1024;
/// A failed response up to this size is checked for being a complete error message from Git.
const REFUSAL_BYTES_MAX: usize = 64 * 1024;
/// This much of an anonymous request must arrive, within this time, before it gets a process. Most are far smaller.
const ANONYMOUS_OPENING_BYTES: usize = 128 * 1024;
const ANONYMOUS_OPENING_TIMEOUT: Duration = Duration::from_secs(10);

/// `info/refs`: lists refs and capabilities.
pub(super) async fn advertise(
    service: &GitService,
    requested: Service,
    granted: Granted,
    caller: &Caller,
) -> Result<Response, Refused> {
    let queued = if requested == Service::UploadPack { enqueue(service, &granted)? } else { None };
    let slot = take_slot(service, requested, queued).await?;
    let prefix: Bytes = if requested == Service::UploadPack && caller.version() == Version::Two {
        Bytes::new()
    } else {
        [&pktline::packet(format!("# service={}\n", requested.as_str()).as_bytes())[..], FLUSH].concat().into()
    };
    let content_type = reply::advertisement_type(requested);
    if requested == Service::ReceivePack && caller.protocol_for(requested).is_none() {
        let _locks = service.lock_for_push(&granted).await?;
        if let Some(refs) = service.inner.advertiser.list(&service.inner.git, &granted.repository).await {
            return Ok(reply::from_git(&content_type, [&prefix[..], &refs[..]].concat().into()));
        }
    }
    let process = service.start(requested, Phase::Advertise, &granted, caller, None).await?;
    respond(service, Reading { granted, process, slot, prefix }, None, &content_type).await
}

/// `git-upload-pack`: one step of a clone or fetch.
pub(super) async fn upload_pack(
    service: &GitService,
    granted: Granted,
    caller: &Caller,
    request: Request,
) -> Result<Response, Refused> {
    let settings = &service.inner.settings;
    let (parts, body) = request.into_parts();
    let mut body = RequestBody::new(&parts.headers, body, settings.fetch_request_bytes_max, settings.body_idle_max)?;
    let queued = enqueue(service, &granted)?;
    let opening = match &queued {
        None => body.opening(0).await?,
        Some(queued) => {
            let reading = tokio::time::timeout(ANONYMOUS_OPENING_TIMEOUT, body.opening(ANONYMOUS_OPENING_BYTES));
            queued.wait_for_client(reading).await.ok_or_else(too_many_anonymous)?.map_err(|_| BodyFault::Idle)??
        }
    };
    let (Opening::More(first) | Opening::All(first)) = opening;
    if first.is_empty() {
        return Err(BodyFault::Refused("it is empty").into());
    }
    let slot = take_slot(service, Service::UploadPack, queued).await?;
    let process = service.start(Service::UploadPack, Phase::Request, &granted, caller, None).await?;
    let reading = Reading { granted, process, slot, prefix: Bytes::new() };
    respond(service, reading, Some((body, first)), &reply::result_type(Service::UploadPack)).await
}

/// Only the holder of a token has a name.
fn is_anonymous(granted: &Granted) -> bool {
    granted.pusher.is_none()
}

/// Gives an anonymous fetch its place in the queue for a process. Other fetches need none.
fn enqueue(service: &GitService, granted: &Granted) -> Result<Option<Slot>, Refused> {
    let queue = &service.inner.slots.anonymous_queue;
    is_anonymous(granted).then(|| queue.admit().ok_or_else(too_many_anonymous)).transpose()
}

async fn take_slot(
    service: &GitService,
    requested: Service,
    queued: Option<Slot>,
) -> Result<Vec<OwnedSemaphorePermit>, Refused> {
    match queued {
        Some(_queued) => service.inner.slots.take_anonymous().await.ok_or_else(too_many_anonymous),
        None => Ok(vec![service.slot(requested).await?]),
    }
}

fn too_many_anonymous() -> Refused {
    Refused::busy("the server is busy with anonymous fetches; try again in a moment")
}

/// Completes when a wait for the client has taken too long for an anonymous fetch.
async fn stalled(service: &GitService, granted: &Granted) {
    if !is_anonymous(granted) {
        return std::future::pending().await;
    }
    service.inner.slots.anonymous_deadline().await;
    tracing::warn!(repository = %granted.repository.name, "aborted an anonymous fetch, because its client has stalled");
}

/// A read-only Git process, and the bytes that precede its output.
struct Reading {
    granted: Granted,
    process: GitProcess,
    slot: Vec<OwnedSemaphorePermit>,
    prefix: Bytes,
}

async fn respond(
    service: &GitService,
    reading: Reading,
    body: Option<(RequestBody, Bytes)>,
    content_type: &str,
) -> Result<Response, Refused> {
    let (client, pending) = client::pair(service.inner.settings.client_stall_max);
    let task = run(service.clone(), reading, body, client);
    service.inner.tasks.spawn(task);
    pending.response(content_type).await
}

async fn run(service: GitService, reading: Reading, body: Option<(RequestBody, Bytes)>, mut client: Client) {
    let Reading { granted, mut process, slot, prefix } = reading;
    let mut stderr = process.stderr.take();
    let group = process.group();
    let feed = async {
        let (Some((body, first)), Some(stdin)) = (body, process.stdin.take()) else { return Ok(()) };
        let drain_max = service.inner.settings.drain_max;
        let feed = Feed {
            body,
            first,
            stdin,
            inspect: |_: &[u8]| Ok(Forwarding::Free),
            record: None,
            ending: &service.inner.ending,
            drain_max,
        };
        // A truncated or corrupt request must not get a partial response.
        tokio::select! {
            fed = feed.run(|_| group.signal(Signal::KILL)) => fed.map(drop),
            () = stalled(&service, &granted) => {
                group.signal(Signal::KILL);
                Err(BodyFault::Idle)
            }
        }
    };
    let stdout = process.stdout.take();
    let output = async {
        let sent = pass(&service, &granted, stdout, prefix, &mut client).await;
        if sent.presence == Presence::Gone {
            group.signal(Signal::KILL);
        }
        sent
    };
    let drain = async {
        match &mut stderr {
            Some(stderr) => stderr.drain().await,
            None => std::future::pending().await,
        }
    };
    let (fed, sent) = tokio::select! {
        both = async { tokio::join!(feed, output) } => both,
        never = drain => match never {},
        () = service.inner.ending.cancelled() => {
            group.signal(Signal::KILL);
            return client.refuse(BodyFault::Stopping.into());
        }
    };
    let status = process.wait().await;
    drop(slot);
    if let Err(fault) = fed {
        return client.refuse(fault.into());
    }
    if sent.presence == Presence::Gone {
        // Dropping the client aborts the response, of which a part was not sent.
        return;
    }
    if status.as_ref().is_ok_and(std::process::ExitStatus::success) {
        return client.end();
    }
    let stderr = match &mut stderr {
        Some(stderr) => {
            stderr.settle().await;
            stderr.text()
        }
        None => String::new(),
    };
    tracing::warn!(repository = %granted.repository.name, ?status, stderr, "git failed to serve a fetch");
    if client.has_begun() && sent.is_whole_refusal() {
        client.end();
    } else if surehook_git::stderr::is_protocol_error(&stderr) {
        client.refuse(BodyFault::Refused("it does not follow the protocol").into());
    } else {
        client.refuse(Refused::internal("git could not read this repository"));
    }
}

/// The output sent to the client.
struct Sent {
    presence: Presence,
    /// All of it, or nothing if it was more than [`REFUSAL_BYTES_MAX`].
    copy: Option<BytesMut>,
}

impl Sent {
    fn is_whole_refusal(&self) -> bool {
        let Some(copy) = &self.copy else { return false };
        let mut decoder = Decoder::default();
        decoder.push(copy);
        while let Ok(Some(_)) = decoder.next() {}
        decoder.is_at_boundary()
    }
}

async fn pass(
    service: &GitService,
    granted: &Granted,
    stdout: Option<tokio::process::ChildStdout>,
    prefix: Bytes,
    client: &mut Client,
) -> Sent {
    let mut sent = Sent { presence: Presence::Connected, copy: Some(BytesMut::new()) };
    let Some(mut stdout) = stdout else { return sent };
    let mut prefix = Some(prefix);
    loop {
        let mut piece = BytesMut::with_capacity(PIECE_BYTES);
        let read = tokio::select! {
            read = stdout.read_buf(&mut piece) => read,
            () = client.gone() => {
                sent.presence = Presence::Gone;
                return sent;
            }
        };
        if !matches!(read, Ok(1..)) {
            return sent;
        }
        if let Some(copy) = &mut sent.copy {
            copy.extend_from_slice(&piece);
            if copy.len() > REFUSAL_BYTES_MAX {
                sent.copy = None;
            }
        }
        if let Some(prefix) = prefix.take() {
            client.send(prefix).await;
        }
        sent.presence = tokio::select! {
            presence = client.send(piece.freeze()) => presence,
            () = stalled(service, granted) => Presence::Gone,
        };
        if sent.presence == Presence::Gone {
            return sent;
        }
        service.inner.slots.record_fetch_progress();
    }
}
