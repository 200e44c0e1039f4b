//! Serves pushes: feeds the body to Git, and holds back Git's report until the updates are captured.
//!
//! Once Git has started, `pushed` is always called, because neither the exit code nor a disconnect shows whether refs
//! changed. A disconnect does not kill Git, which exits when its input ends.

use std::convert::Infallible;
use std::os::unix::process::ExitStatusExt as _;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::USER_AGENT;
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use gix::ObjectId;
use gix::bstr::{BString, ByteSlice as _};
use parking_lot::Mutex;
use rustix::process::Signal;
use surehook_git::backend::{Granted, NotedPush, Origin, PushOutcome, Refusal};
use surehook_git::head::{self, Creating};
use surehook_git::pktline::{self, EMPTY_PROGRESS, FLUSH};
use surehook_git::process::{GitProcess, ProcessGroup};
use surehook_git::push_request::{Framing, HeadError, HeadLimits, HeadParser, Progress, PushHead};
use surehook_git::push_response::{Ending, Exit, ResponseFilter};
use surehook_git::ref_lock::RefLock;
use surehook_runtime::crash::point;
use tokio::io::AsyncReadExt as _;
use tokio::process::ChildStdout;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use uuid::Uuid;

use super::body::{BodyFault, Feed, Forwarding, Opening, RequestBody};
use super::client::{self, Client};
use super::failure::{Cause, Messages};
use super::reply::{self, Refused};
use super::request::Caller;
use super::{GitService, Phase, Service};

const PIECE_BYTES: usize = 32 * 1024;
/// Enough for the report on the largest default push, with long ref names.
const HELD_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The allowance for each command before the packfile.
const HEAD_BYTES_PER_REF: u64 = 512;
/// Git sends this body to check its authorization before a large upload.
const PROBE: &[u8] = FLUSH;

const LATE: &str = "surehook: the push is stored; its webhooks will follow";
const BROKEN: &str = "surehook: git exited before reporting a result; fetch to see what was stored";

/// `git-receive-pack`.
pub(super) async fn receive_pack(
    service: &GitService,
    granted: Result<Granted, Refused>,
    caller: &Caller,
    request: Request,
) -> Result<Response, Refused> {
    // A temporary refusal waits for the commands, which show whether the client can print its message.
    let granted = match granted {
        Err(refused) if refused.temporary_message().is_none() => return Err(refused),
        granted => granted,
    };

    let inner = &service.inner;
    let settings = &inner.settings;
    let (parts, body) = request.into_parts();
    let head_bytes_max = settings.refs_per_push_max as u64 * HEAD_BYTES_PER_REF + 1024 * 1024;
    let bytes_max = settings.pack_bytes_max.saturating_add(head_bytes_max);
    let mut body = RequestBody::new(&parts.headers, body, bytes_max, settings.body_idle_max)?;

    let content_type = reply::result_type(Service::ReceivePack);
    let first = match body.opening(PROBE.len()).await? {
        Opening::All(bytes) if bytes == PROBE => return Ok(reply::from_git(&content_type, Body::empty())),
        Opening::All(bytes) if bytes.is_empty() => return Err(BodyFault::Refused("it is empty").into()),
        Opening::All(bytes) | Opening::More(bytes) => bytes,
    };

    let limits = HeadLimits {
        refs_max: settings.refs_per_push_max,
        name_bytes_max: settings.ref_name_bytes_max,
        option_bytes_max: settings.push_option_bytes_max,
        bytes_max: usize::try_from(head_bytes_max).unwrap_or(usize::MAX),
    };
    let (granted, slot, process, ref_lock) = match start_git(service, granted, caller).await {
        Ok(ready) => ready,
        Err(refused) => {
            let framing = timeout(settings.drain_max, framing_of(first, body, HeadParser::new(limits))).await;
            return refuse(refused, framing.unwrap_or_default());
        }
    };

    let (client, pending) = client::pair(settings.client_stall_max);
    let head = HeadParser::new(limits).allow_blind_deletions(ref_lock.is_some());
    let push = Push {
        id: Uuid::new_v4(),
        service: service.clone(),
        granted,
        ref_lock: Mutex::new(ref_lock.map(Arc::new)),
        head: Mutex::new(head),
        limits,
        hides_error_bodies: parts.headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"git/")),
        creating_head: Mutex::default(),
        fault: Mutex::new(None),
        messages: Mutex::default(),
    };

    point("push.git_started");
    inner.tasks.spawn(push.run(process, slot, body, first, client));
    pending.response(&content_type).await
}

/// Waits for a slot, lets the backend prepare the repository, and starts `git receive-pack`.
async fn start_git(
    service: &GitService,
    granted: Result<Granted, Refused>,
    caller: &Caller,
) -> Result<(Granted, OwnedSemaphorePermit, GitProcess, Option<RefLock>), Refused> {
    let granted = granted?;
    let report = |refused: &Refused| service.report_refusal(&granted.repository, refused);

    let slot = service.slot(Service::ReceivePack).await.inspect_err(report)?;
    service.inner.backend.prepare_push(&granted).await?;

    let ref_lock = service.inner.backend.ref_lock_file().map(|path| RefLock::open(&path)).transpose();
    let ref_lock = ref_lock.map_err(|error| service.storage_error(&granted, &error)).inspect_err(report)?;

    let process = service.start(Service::ReceivePack, Phase::Request, &granted, caller, ref_lock.as_ref()).await;
    let process = process.inspect_err(report)?;
    Ok((granted, slot, process, ref_lock))
}

/// Determines the framing of the response. Reads the whole body, because the client reads nothing until it is sent.
async fn framing_of(first: Bytes, mut body: RequestBody, mut head: HeadParser) -> Framing {
    let mut piece = Some(Ok(first));
    let mut is_head = true;
    while let Some(Ok(bytes)) = piece {
        is_head = is_head && matches!(head.push(&bytes), Ok(Progress::Reading));
        piece = body.next().await;
    }
    head.head().framing
}

/// For a failed POST, Git prints only the status code. A temporary failure is therefore sent as a side-band error if
/// possible.
fn refuse(refused: Refused, framing: Framing) -> Result<Response, Refused> {
    match refused.temporary_message() {
        Some(message) if framing == Framing::SideBand => {
            Ok(reply::from_git(&reply::result_type(Service::ReceivePack), Body::from(fatal_response(message))))
        }
        _ => Err(refused),
    }
}

/// A complete response that makes Git print the message and fail.
fn fatal_response(message: &str) -> Bytes {
    [&pktline::fatal(message)[..], FLUSH].concat().into()
}

/// One push, from its first command to its capture.
struct Push {
    id: Uuid,
    service: GitService,
    granted: Granted,
    /// Taken out when git has ended.
    ref_lock: Mutex<Option<Arc<RefLock>>>,
    head: Mutex<HeadParser>,
    limits: HeadLimits,
    /// Whether the client is Git itself, which would print only the status of a 413.
    hides_error_bodies: bool,
    creating_head: Mutex<Option<Creating>>,
    /// Set before Git's input is closed, so that Git's resulting error is not forwarded.
    fault: Mutex<Option<BodyFault>>,
    messages: Mutex<Messages>,
}

impl Push {
    async fn run(
        self,
        mut process: GitProcess,
        slot: OwnedSemaphorePermit,
        body: RequestBody,
        first: Bytes,
        mut client: Client,
    ) {
        let settings = &self.service.inner.settings;
        let ending = &self.service.inner.ending;
        let stdin = process.stdin.take();
        let stdout = process.stdout.take();
        let mut stderr = process.stderr.take();
        let group = process.group();

        let feed = async {
            let Some(stdin) = stdin else { return };
            let inspect = |piece: &[u8]| self.inspect(piece);
            let record = Some(self.record().boxed());
            let feed = Feed { body, first, stdin, inspect, record, ending, drain_max: settings.drain_max };
            let _ = feed.run(|fault| *self.fault.lock() = Some(fault)).await;
        };
        let work = async {
            let ((), finished) = tokio::join!(feed, self.finish(&mut process, stdout, slot, &mut client));
            finished
        };
        let drain = async {
            match &mut stderr {
                Some(stderr) => stderr.drain().await,
                None => std::future::pending().await,
            }
        };

        let (ending, was_killed) = tokio::select! {
            ending = work => ending,
            never = drain => match never {},
            never = self.end_on_stop(group) => match never {},
        };

        self.report(&ending, was_killed, &stderr.map(|stderr| stderr.text()).unwrap_or_default());
        self.conclude(ending, client).await;
    }

    /// Reports a failure of the server, or that pushes succeed again.
    fn report(&self, ending: &Ending, was_killed: bool, stderr: &str) {
        let inner = &self.service.inner;
        let repository = &self.granted.repository;
        let fault = *self.fault.lock();
        let mut messages = self.messages.lock();
        messages.extend(stderr.as_bytes());

        let is_interrupted = fault.is_some() || inner.ending.is_cancelled();
        let failure = if is_interrupted { None } else { messages.server_failure(ending, was_killed) };
        match (failure, ending) {
            (Some((cause, error)), _) => inner.failures.report(repository, cause, &error),
            (None, Ending::Whole(report)) if report.contains_str("ok refs/") => {
                inner.failures.record_success(repository);
            }
            (None, _) => {}
        }

        if *ending == Ending::Broken {
            tracing::warn!(repository = %repository.name, ?fault, stderr, "a push ended without a report from git");
        }
    }

    /// Reports a failure to use the repository's files.
    fn unrecorded(&self, cause: &str, error: &(dyn std::error::Error + 'static)) -> BodyFault {
        let cause = Cause::Repository(surehook_core::model::alerts::problem::Cause::of_error(error), cause);
        self.service.inner.failures.report(&self.granted.repository, cause, &error.to_string());
        BodyFault::Unrecorded
    }

    fn inspect(&self, piece: &[u8]) -> Result<Forwarding, BodyFault> {
        let mut head = self.head.lock();
        let limits = self.limits;
        match head.push(piece) {
            // git does nothing before it has the last command.
            Ok(Progress::Complete) => Ok(Forwarding::AfterRecording),
            Ok(Progress::Reading) => Ok(Forwarding::Free),
            Err(HeadError::BlindDeletion) => Err(BodyFault::BlindDeletion),
            Err(HeadError::NotAPush) => Err(BodyFault::Refused("it does not start with commands for distinct refs")),
            Err(HeadError::Signed) => Err(BodyFault::Refused("it is signed; push without --signed")),
            Err(HeadError::TooLong) => {
                Err(BodyFault::OverLimit("the command list has too many bytes", limits.bytes_max))
            }
            Err(HeadError::TooManyRefs) => Err(BodyFault::OverLimit("too many refs in one push", limits.refs_max)),
            Err(HeadError::NameTooLong) => {
                Err(BodyFault::OverLimit("a ref name has too many bytes", limits.name_bytes_max))
            }
            Err(HeadError::OptionsTooLong) => {
                Err(BodyFault::OverLimit("the push options have too many bytes", limits.option_bytes_max))
            }
        }
    }

    async fn record(&self) -> Result<(), BodyFault> {
        let head = self.head();
        self.check_deleted_values(head.deleted).await?;

        let push = NotedPush {
            push_id: self.id,
            pusher: self.granted.pusher.clone(),
            push_options: head.options,
            updates: head.updates,
        };
        self.lock_refs(&push).await?;
        self.service.inner.backend.note_push(&self.granted, push).await.map_err(|refusal| {
            tracing::warn!(repository = %self.granted.repository.name, ?refusal, "a push was refused");
            if refusal == Refusal::NotFound { BodyFault::RepositoryGone } else { BodyFault::Unrecorded }
        })?;

        let incoming = self.head.lock().take_branches();
        self.adopt_default_branch(incoming).await;
        Ok(())
    }

    /// Runs before git, so that any capture of this push reports the right default branch, and again afterwards, in
    /// case git rejected or deleted that branch.
    async fn adopt_default_branch(&self, incoming: Vec<BString>) {
        let repository = &self.granted.repository;
        if repository.origin == Origin::Imported {
            return;
        }

        let path = repository.path.clone();
        *self.creating_head.lock() = None;
        let adopted = surehook_core::blocking::run(move || head::adopt(&path, &incoming)).await;
        match adopted.flatten() {
            Ok(creating) => *self.creating_head.lock() = creating,
            Err(error) => tracing::warn!(repository = %repository.name, %error, "cannot choose a default branch"),
        }
    }

    async fn lock_refs(&self, push: &NotedPush) -> Result<(), BodyFault> {
        let Some(ref_lock) = self.ref_lock.lock().clone() else { return Ok(()) };
        let repository = &self.granted.repository;
        let wait_max = self.service.inner.settings.lock_wait_max;
        ref_lock.acquire(repository.id, &push.updates, wait_max).await.map_err(|error| {
            if error.kind() != std::io::ErrorKind::TimedOut {
                return self.unrecorded("its refs cannot be locked", &error);
            }
            tracing::warn!(repository = %repository.name, %error, "cannot lock the refs of a push");
            BodyFault::RefBusy
        })
    }

    /// Git deletes a ref unconditionally if the old value in the command is not an object in the repository.
    async fn check_deleted_values(&self, deleted: Vec<ObjectId>) -> Result<(), BodyFault> {
        if deleted.is_empty() {
            return Ok(());
        }

        let path = self.granted.repository.path.clone();
        let all_exist = surehook_core::blocking::run(move || {
            let repository = surehook_git::open_options().open(path)?;
            for id in deleted {
                if !repository.has_object(id)? {
                    return Ok(false);
                }
            }
            gix::Result::Ok(true)
        });
        match all_exist.await {
            Ok(Ok(true)) => Ok(()),
            Ok(Ok(false)) => Err(BodyFault::BlindDeletion),
            Ok(Err(error)) => Err(self.unrecorded("the repository cannot be read", &error)),
            Err(error) => Err(self.unrecorded("the repository cannot be read", &error)),
        }
    }

    fn head(&self) -> PushHead {
        self.head.lock().head().clone()
    }

    fn framing(&self) -> Framing {
        self.head.lock().head().framing
    }

    /// Forwards progress, waits for Git to exit, and captures the updates. Also returns whether a signal ended Git.
    async fn finish(
        &self,
        process: &mut GitProcess,
        stdout: Option<ChildStdout>,
        slot: OwnedSemaphorePermit,
        client: &mut Client,
    ) -> (Ending, bool) {
        let filter = self.pass(stdout, client).await;
        let status = process.wait().await;
        drop(slot);

        let was_killed = status.as_ref().is_ok_and(|status| status.signal().is_some());
        let exit = if status.is_ok_and(|status| status.success()) { Exit::Success } else { Exit::Failure };
        let filter = filter.unwrap_or_else(|| ResponseFilter::new(self.framing(), HELD_BYTES_MAX));
        let ending = filter.finish(exit);

        // A deleted ref stays locked until the deletion is captured. An update is safe in the reflog by now.
        let deletes = self.head.lock().head().updates.values().any(ObjectId::is_null);
        let ref_lock = self.ref_lock.lock().take().filter(|_| deletes);
        point("push.git_ended");

        self.adopt_default_branch(Vec::new()).await;
        self.capture(client, ref_lock).await;
        point("push.announced");

        self.send_link(client, &ending).await;
        (ending, was_killed)
    }

    /// Links to the push's deliveries, unless Git rejected every ref.
    async fn send_link(&self, client: &mut Client, ending: &Ending) {
        let url = self.service.inner.backend.push_url(&self.granted, &self.head.lock().head().updates);
        if let (Some(url), Ending::Whole(report)) = (url, ending)
            && report.contains_str("ok refs/")
        {
            self.send_side_band(client, pktline::progress(&format!("Webhook deliveries: {url}"))).await;
        }
    }

    async fn pass(&self, stdout: Option<ChildStdout>, client: &mut Client) -> Option<ResponseFilter> {
        let mut stdout = stdout?;
        let mut filter = None;
        let mut piece = BytesMut::with_capacity(PIECE_BYTES);
        while let Ok(1..) = stdout.read_buf(&mut piece).await {
            // Git responds only after reading the commands, so the framing is known.
            let filter = filter.get_or_insert_with(|| ResponseFilter::new(self.framing(), HELD_BYTES_MAX));
            point("push.git_answers");
            let passed = filter.push(&piece);
            self.messages.lock().extend(&passed);
            if self.fault.lock().is_none() {
                client.send(passed).await;
            }
            piece.clear();
        }
        filter
    }

    /// Captures in a separate task, which continues after the client is released and isolates a panic.
    async fn capture(&self, client: &mut Client, ref_lock: Option<Arc<RefLock>>) {
        let inner = &self.service.inner;
        let repository = self.granted.repository.name.clone();
        let commands = self.head.lock().head().commands;
        let id = self.id;
        let granted = self.granted.clone();
        let backend = Arc::clone(&inner.backend);
        let mut pushed = inner.tasks.spawn(async move {
            let _ref_lock = ref_lock;
            backend.pushed(&granted, id).await
        });

        let deadline = Instant::now() + inner.settings.hold_max;
        let outcome = loop {
            tokio::select! {
                outcome = &mut pushed => break Some(outcome),
                () = sleep_until(deadline) => break None,
                () = sleep(inner.settings.keepalive_every) => self.send_side_band(client, Bytes::from_static(EMPTY_PROGRESS)).await,
            }
        };

        let line = match outcome {
            Some(Ok(PushOutcome::Announced(events))) => {
                tracing::debug!(%repository, commands, events, "push captured");
                return;
            }
            Some(Ok(PushOutcome::Later(why))) => format!("{LATE}: {why}"),
            Some(Err(error)) => {
                tracing::error!(%repository, %error, "the capture of a push panicked");
                LATE.to_owned()
            }
            None => LATE.to_owned(),
        };
        tracing::warn!(%repository, commands, line, "push acknowledged before it was captured");
        self.send_side_band(client, pktline::progress(&line)).await;
    }

    /// Sends a side-band packet, if the framing allows it and the request has not failed.
    async fn send_side_band(&self, client: &mut Client, packet: Bytes) {
        if self.framing() == Framing::SideBand && self.fault.lock().is_none() {
            client.send(packet).await;
        }
    }

    async fn conclude(&self, ending: Ending, mut client: Client) {
        let fault = *self.fault.lock();
        match (ending, fault) {
            (_, Some(fault)) => {
                let refused = Refused::from(fault);
                let limit_message = if self.hides_error_bodies { refused.limit_message() } else { None };
                match refused.temporary_message().or(limit_message) {
                    Some(message) if !client.has_begun() && self.framing() == Framing::SideBand => {
                        client.send(fatal_response(message)).await;
                        client.end();
                    }
                    _ => client.refuse(refused),
                }
            }
            (Ending::Whole(held), None) => {
                client.send(held).await;
                client.end();
            }
            (Ending::Broken, None) if self.framing() == Framing::SideBand => {
                client.send(fatal_response(BROKEN)).await;
                client.end();
            }
            (Ending::Broken, None) => client.refuse(Refused::internal(BROKEN)),
        }
    }

    /// Sends SIGTERM near the end of the grace period, then SIGKILL. On SIGTERM Git removes its locks, but since
    /// version 2.37 not its quarantine directory.
    async fn end_on_stop(&self, group: ProcessGroup) -> Infallible {
        self.service.inner.ending.cancelled().await;
        group.signal(Signal::TERM);
        self.service.inner.killing.cancelled().await;
        group.signal(Signal::KILL);
        std::future::pending().await
    }
}
