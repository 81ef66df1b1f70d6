//! The actor that writes the audit log in batches, and serves `/audit`.

use std::collections::BTreeMap;
use std::mem::take;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use libprocess::http::{Answer, Method, Realm, Request, Response, RouteOptions, StatusCode};
use libprocess::{Context, Future, Process, Promise};
use mesos_api::{Timestamp, json};
use parking_lot::Mutex;

use super::files::{Files, Stream};
use super::{Entry, LIMIT_MAX, Outcome};
use crate::{Acls, Action, Permissions};

/// How long entries that no client waits for are batched. Also the interval between retries.
const BATCH_DELAY: Duration = Duration::from_millis(200);
/// How long a response waits for a hung disk. Operators must still be able to repair the cluster.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// The unwritten bytes that each stream may have. Further entries are only counted.
const BUFFER_MAX: usize = 4 << 20;

type Buffers = BTreeMap<Stream, Vec<u8>>;

pub(super) struct Writer {
    files: Option<Files>,
    acls: Option<Arc<Acls>>,
    failure: Arc<Mutex<Option<String>>>,
    buffers: Buffers,
    n_dropped: u64,
    /// The clients that wait for the buffers, and those that wait for the write in flight.
    waiting: Vec<Promise<()>>,
    writing: Option<Vec<Promise<()>>>,
    is_scheduled: bool,
}

impl Process for Writer {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let help = RouteOptions::help("This daemon's audit log: ?limit=&since=&account=&outcome=&text=");
        ctx.route_with("/", help.realm(Realm::ReadWrite).only(Method::GET), Self::serve);
    }
}

impl Writer {
    pub(super) fn new(
        dir: Option<PathBuf>,
        acls: Option<Arc<Acls>>,
        failure: Arc<Mutex<Option<String>>>,
    ) -> Writer {
        Writer {
            files: dir.map(Files::new),
            acls,
            failure,
            buffers: Buffers::new(),
            n_dropped: 0,
            waiting: Vec::new(),
            writing: None,
            is_scheduled: false,
        }
    }

    pub(super) fn record(&mut self, stream: Stream, entry: Entry, ctx: &mut Context<Self>) {
        let stream = stream.for_outcome(entry.outcome);
        let line = json::to_string(&Entry { time: Timestamp::of(ctx.wall_time()), ..entry });
        // The daemon's log limits the rate of each statement separately.
        match stream {
            Stream::Changes => tracing::info!("audit {line}"),
            Stream::Refusals => tracing::info!("audit refusal {line}"),
            Stream::Schedulers => tracing::debug!("audit {line}"),
        }
        if self.files.is_none() {
            return;
        }
        let buffer = self.buffers.entry(stream).or_default();
        if buffer.len() < BUFFER_MAX {
            buffer.extend_from_slice(line.as_bytes());
            buffer.push(b'\n');
        } else {
            self.n_dropped += 1;
        }
        self.schedule(ctx);
    }

    /// Records an entry. The future resolves when it is on disk, or when the disk has failed.
    pub(super) fn record_change(&mut self, entry: Entry, ctx: &mut Context<Self>) -> Future<()> {
        self.record(Stream::Changes, entry, ctx);
        self.flush(ctx)
    }

    fn flush(&mut self, ctx: &mut Context<Self>) -> Future<()> {
        if self.files.is_none() || self.failure.lock().is_some() {
            return Future::ready(());
        }
        let (promise, written) = Promise::new();
        self.waiting.push(promise);
        self.write(ctx);
        written
    }

    fn schedule(&mut self, ctx: &mut Context<Self>) {
        if !self.is_scheduled && !self.buffers.is_empty() {
            self.is_scheduled = true;
            ctx.delay(BATCH_DELAY, |writer, ctx| {
                writer.is_scheduled = false;
                writer.write(ctx);
            });
        }
    }

    fn write(&mut self, ctx: &mut Context<Self>) {
        let Some(files) = self.files.clone().filter(|_| self.writing.is_none()) else { return };
        self.writing = Some(take(&mut self.waiting));
        let mut batch = take(&mut self.buffers);
        let written = ctx.try_blocking(move || {
            let mut error = None;
            batch
                .retain(|stream, lines| files.append(*stream, lines).map_err(|it| error = Some(it)).is_err());
            (batch, error)
        });
        let timeout = ctx.timeout(WRITE_TIMEOUT, |writer, _| writer.fail("the disk does not respond"));
        ctx.then(written, move |writer, written, ctx| {
            timeout.cancel();
            let (unwritten, error) = written.unwrap_or_default();
            for (stream, mut lines) in unwritten {
                let later = writer.buffers.remove(&stream).unwrap_or_default();
                if lines.len() < BUFFER_MAX {
                    lines.extend(later);
                } else {
                    writer.n_dropped += later.iter().filter(|byte| **byte == b'\n').count() as u64;
                }
                writer.buffers.insert(stream, lines);
            }
            match error {
                Some(error) => writer.fail(&error.to_string()),
                None => writer.succeed(ctx),
            }
            writer.writing.take().into_iter().flatten().for_each(|it| it.set(()));
            if writer.waiting.is_empty() { writer.schedule(ctx) } else { writer.write(ctx) }
        });
    }

    fn succeed(&mut self, ctx: &mut Context<Self>) {
        *self.failure.lock() = None;
        if self.n_dropped > 0 {
            let gap = Entry::new(
                None,
                "DROPPED",
                format!("entries={}", take(&mut self.n_dropped)),
                Outcome::Unknown,
            );
            self.record(Stream::Changes, gap, ctx);
        }
    }

    fn fail(&mut self, why: &str) {
        let Some(files) = &self.files else { return };
        let why = format!("cannot write to {}: {why}", files.dir.display());
        if self.failure.lock().replace(why.clone()).is_none() {
            tracing::error!(why, "the audit log is failing");
        }
        self.writing.iter_mut().flat_map(take).chain(take(&mut self.waiting)).for_each(|it| it.set(()));
    }

    /// `GET /audit`: a JSON array of the latest matching entries, oldest first.
    fn serve(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let permissions = Permissions::new(self.acls.clone(), request.principal.clone());
        if !permissions.allow(Action::AccessLog, None) {
            return permissions.only_admins().into();
        }
        let Some(files) = self.files.clone() else {
            let why = "This daemon has no --work_dir, so its audit entries are only in its log.";
            return Response::text(StatusCode::CONFLICT, why).into();
        };
        let filter = match Filter::parse(request.query) {
            Ok(filter) => filter,
            Err(error) => return Response::text(StatusCode::BAD_REQUEST, error.to_string()).into(),
        };
        let flushed = self.flush(ctx);
        let answer = ctx.and_then(flushed, move |_, (), ctx| {
            ctx.try_blocking(move || match files.latest(filter.limit, |it| filter.matches(it)) {
                Ok(entries) => Response::json(json::to_vec(&entries)),
                Err(error) => Response::text(
                    StatusCode::INTERNAL_SERVER_ERROR,
                    format!("Cannot read the audit log: {error}"),
                ),
            })
        });
        answer.into()
    }
}

#[derive(Debug, thiserror::Error)]
enum InvalidFilter {
    #[error("`limit` must be a number up to {LIMIT_MAX}")]
    Limit,
    #[error("`since` must be an RFC 3339 time")]
    Since,
    #[error("`outcome` must be ok, unauthenticated, denied, failed or unknown")]
    Outcome,
    #[error("the parameters are `limit`, `since`, `account`, `outcome` and `text`")]
    UnknownParameter,
}

#[derive(Default)]
struct Filter {
    limit: usize,
    since: Timestamp,
    account: Option<String>,
    outcome: Option<Outcome>,
    text: String,
}

impl Filter {
    fn parse(query: BTreeMap<String, String>) -> Result<Filter, InvalidFilter> {
        let mut filter = Filter { limit: 100, ..Filter::default() };
        for (name, value) in query {
            match name.as_str() {
                "limit" => {
                    filter.limit =
                        value.parse().ok().filter(|it| *it <= LIMIT_MAX).ok_or(InvalidFilter::Limit)?
                }
                "since" => filter.since = Timestamp::parse(&value).ok_or(InvalidFilter::Since)?,
                "outcome" => {
                    filter.outcome = Some(Outcome::from_str(&value, false).or(Err(InvalidFilter::Outcome))?)
                }
                "account" => filter.account = Some(value),
                "text" => filter.text = value,
                _ => return Err(InvalidFilter::UnknownParameter),
            }
        }
        Ok(filter)
    }

    fn matches(&self, entry: &Entry) -> bool {
        let has_account = self.account.is_none() || self.account == entry.account;
        let has_outcome = self.outcome.is_none_or(|it| it == entry.outcome);
        let has_text = entry.action.eq_ignore_ascii_case(&self.text) || entry.object.contains(&self.text);
        entry.time >= self.since && has_account && has_outcome && has_text
    }
}
