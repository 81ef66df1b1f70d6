//! A connection to one of the servers. Each one is a session of its own: what a lost one has created disappears after
//! its timeout.
#![expect(clippy::disallowed_methods, reason = "not an actor; waits for a socket, in `Context::blocking`")]

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use super::Address;
use super::wire::{Reader, Writer};
use crate::HostPort;

/// An answer with all children of a path may be larger than the 1 MiB that a child can have.
const ANSWER_MAX: usize = 16 << 20;
/// How long one server may take to accept a connection.
const CONNECT: Duration = Duration::from_secs(2);

const CREATE: i32 = 1;
const DELETE: i32 = 2;
const EXISTS: i32 = 3;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const GET_CHILDREN: i32 = 8;
const PING: i32 = 11;
const AUTH: i32 = 100;
const CLOSE: i32 = -11;

/// Numbers of messages that are no answers to usual requests.
const EVENT_XID: i32 = -1;
const PING_XID: i32 = -2;
const AUTH_XID: i32 = -4;

const NO_NODE: i32 = -101;
const OTHER_VERSION: i32 = -103;
const EXISTS_ALREADY: i32 = -110;

const READ: i32 = 1;
const ALL: i32 = 31;
const PERSISTENT: i32 = 0;
const EPHEMERAL_SEQUENTIAL: i32 = 3;

/// Why ZooKeeper did not do what it was asked.
#[allow(missing_docs)] // The texts describe it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no server of ZooKeeper answers: {}", .0.join("; "))]
    NoServer(Vec<String>),
    #[error("the connection to ZooKeeper at {server} was lost: {source}")]
    Lost { server: HostPort, source: io::Error },
    #[error(
        "ZooKeeper does not allow that at `{0}`; name an account with rights there: zk://user:password@…"
    )]
    NotAllowed(String),
    #[error("ZooKeeper does not know the account in the address")]
    Account,
    #[error("ZooKeeper refuses a request for `{path}` with error {code}")]
    Refused { path: String, code: i32 },
}

/// An open session. All methods block, but not for longer than its timeout.
#[derive(Debug)]
pub struct Session {
    server: HostPort,
    stream: TcpStream,
    has_account: bool,
    /// The timeout that the server has agreed to.
    timeout: Duration,
    xid: i32,
    /// Bytes that have arrived, but are no whole message yet.
    arrived: Vec<u8>,
    last_sent: Instant,
    last_heard: Instant,
    /// Whether something changed that is watched.
    has_changed: bool,
}

impl Session {
    /// Connects to the first server that answers.
    ///
    /// # Errors
    /// If none does, or if the account is refused.
    pub fn open(address: &Address, timeout: Duration) -> Result<Session, Error> {
        let mut reasons = Vec::new();
        // So that clients spread over the servers.
        let first = std::process::id() as usize % address.servers().len();
        let (later, earlier) = address.servers().split_at(first);
        for server in earlier.iter().chain(later) {
            match Session::connect(server, timeout) {
                Ok(mut session) => {
                    session.sign_in(address)?;
                    return Ok(session);
                }
                Err(error) => reasons.push(format!("{server}: {error}")),
            }
        }
        Err(Error::NoServer(reasons))
    }

    fn connect(server: &HostPort, timeout: Duration) -> io::Result<Session> {
        let mut failed = io::Error::other("it has no address");
        for address in server.resolve()? {
            let stream = match TcpStream::connect_timeout(&address, CONNECT) {
                Ok(stream) => stream,
                Err(error) => {
                    failed = error;
                    continue;
                }
            };
            stream.set_nodelay(true)?;
            stream.set_write_timeout(Some(timeout))?;
            let now = Instant::now();
            let mut session = Session {
                server: server.clone(),
                stream,
                has_account: false,
                timeout,
                xid: 0,
                arrived: Vec::new(),
                last_sent: now,
                last_heard: now,
                has_changed: false,
            };
            let millis = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
            session.send(Writer::default().int(0).long(0).int(millis).long(0).bytes(&[0; 16]).bool(false))?;
            let answer = session.message(now + timeout)?.ok_or(io::ErrorKind::TimedOut)?;
            let mut answer = Reader(&answer);
            let agreed = answer.int().and_then(|_version| answer.int());
            let agreed = agreed.and_then(|agreed| u64::try_from(agreed).ok()).filter(|agreed| *agreed > 0);
            let agreed = agreed.ok_or_else(|| io::Error::other("it does not open a session"))?;
            session.timeout = Duration::from_millis(agreed);
            return Ok(session);
        }
        Err(failed)
    }

    fn sign_in(&mut self, address: &Address) -> Result<(), Error> {
        let Some(account) = address.account() else { return Ok(()) };
        self.has_account = true;
        let request =
            Writer::default().int(AUTH_XID).int(AUTH).int(0).bytes(b"digest").bytes(account.as_bytes());
        let answered = self.send(request).and_then(|()| self.answer(AUTH_XID));
        match answered.map_err(|source| self.lost(source))? {
            Ok(_) => Ok(()),
            Err(_) => Err(Error::Account),
        }
    }

    /// The children of a path; `None` if there is no such path. Either way, [`wait`](Self::wait) tells of the next change.
    pub fn children(&mut self, path: &str) -> Result<Option<Vec<String>>, Error> {
        let watched = |writer: Writer| writer.bytes(path.as_bytes()).bool(true);
        loop {
            if let Some(answer) = self.ask(GET_CHILDREN, path, watched)? {
                return Reader(&answer).texts().map(Some).ok_or_else(|| self.lost(malformed()));
            }
            if self.ask(EXISTS, path, watched)?.is_none() {
                return Ok(None);
            }
            // It was created between the two questions.
        }
    }

    /// The content of a path; `None` if there is no such path.
    pub fn data(&mut self, path: &str) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.versioned(path)?.map(|(data, _)| data))
    }

    /// The content of a path, and how often it was changed; `None` if there is no such path.
    pub fn versioned(&mut self, path: &str) -> Result<Option<(Vec<u8>, i32)>, Error> {
        let answer = self.ask(GET_DATA, path, |writer| writer.bytes(path.as_bytes()).bool(false))?;
        let read = |answer: Vec<u8>| {
            let mut reader = Reader(&answer);
            let data = reader.bytes()?;
            // The numbers and times of the first and of the last change.
            (0..4).try_for_each(|_| reader.long().map(drop))?;
            Some((data, reader.int()?))
        };
        answer.map(|answer| read(answer).ok_or_else(|| self.lost(malformed()))).transpose()
    }

    /// Replaces the content of a path that was changed so often. False if it has changed since, or is gone.
    pub fn replace(&mut self, path: &str, data: &[u8], version: i32) -> Result<bool, Error> {
        self.if_unchanged(SET_DATA, path, |writer| writer.bytes(path.as_bytes()).bytes(data).int(version))
    }

    /// Deletes a path that was changed so often. False if it has changed since, or is gone.
    pub fn delete_version(&mut self, path: &str, version: i32) -> Result<bool, Error> {
        self.if_unchanged(DELETE, path, |writer| writer.bytes(path.as_bytes()).int(version))
    }

    fn if_unchanged(
        &mut self,
        request: i32,
        path: &str,
        body: impl FnOnce(Writer) -> Writer,
    ) -> Result<bool, Error> {
        match self.ask(request, path, body) {
            Ok(answer) => Ok(answer.is_some()),
            Err(Error::Refused { code: OTHER_VERSION, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Creates a path, and its parents if they are missing. False if it exists already.
    pub fn create_with(&mut self, path: &str, data: &[u8]) -> Result<bool, Error> {
        if let Some((parent, _)) = path.rsplit_once('/').filter(|(parent, _)| !parent.is_empty()) {
            self.create_path(parent)?;
        }
        Ok(self.create(path, data, PERSISTENT)?.is_some())
    }

    /// Creates a path and its parents, if they are missing.
    pub fn create_path(&mut self, path: &str) -> Result<(), Error> {
        let ends = path.match_indices('/').map(|(at, _)| at).skip(1).chain([path.len()]);
        for end in ends {
            self.create(&path[..end], b"", PERSISTENT)?;
        }
        Ok(())
    }

    /// Creates a path that lasts as long as this session, with a number at its end. Returns its whole name.
    pub fn create_numbered(&mut self, path: &str, data: &[u8]) -> Result<String, Error> {
        let created = self.create(path, data, EPHEMERAL_SEQUENTIAL)?;
        created.ok_or_else(|| Error::Refused { path: path.to_owned(), code: EXISTS_ALREADY })
    }

    /// `None` if it exists already.
    fn create(&mut self, path: &str, data: &[u8], flags: i32) -> Result<Option<String>, Error> {
        // With an account only that may write, and others may read.
        let rights: &[(i32, &str, &str)] = match self.has_account {
            true => &[(READ, "world", "anyone"), (ALL, "auth", "")],
            false => &[(ALL, "world", "anyone")],
        };
        let body = |writer: Writer| {
            let writer = writer.bytes(path.as_bytes()).bytes(data).int(rights.len() as i32);
            let right = |writer: Writer, (perms, scheme, id): &(i32, &str, &str)| {
                writer.int(*perms).bytes(scheme.as_bytes()).bytes(id.as_bytes())
            };
            rights.iter().fold(writer, right).int(flags)
        };
        match self.ask(CREATE, path, body) {
            Ok(Some(answer)) => Reader(&answer).text().map(Some).ok_or_else(|| self.lost(malformed())),
            Ok(None) => Err(Error::Refused { path: path.to_owned(), code: NO_NODE }),
            Err(Error::Refused { code: EXISTS_ALREADY, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Deletes a path, if it is there.
    pub fn delete(&mut self, path: &str) -> Result<(), Error> {
        self.ask(DELETE, path, |writer| writer.bytes(path.as_bytes()).int(-1)).map(|_| ())
    }

    /// Waits until something that is watched changes, at most this long. False if nothing does.
    pub fn wait(&mut self, most: Duration) -> Result<bool, Error> {
        let end = Instant::now() + most;
        while !self.has_changed && Instant::now() < end {
            let ping_at = self.last_sent + self.timeout / 3;
            if Instant::now() >= ping_at {
                self.send(Writer::default().int(PING_XID).int(PING)).map_err(|source| self.lost(source))?;
            }
            let ping_at = self.last_sent + self.timeout / 3;
            if let Some(message) = self.message(end.min(ping_at)).map_err(|source| self.lost(source))? {
                self.note_event(&message);
            }
            if self.last_heard.elapsed() > self.timeout {
                return Err(self.lost(io::ErrorKind::TimedOut.into()));
            }
        }
        Ok(std::mem::take(&mut self.has_changed))
    }

    /// Sends a request and waits for its answer. `None` if there is no such path.
    fn ask(
        &mut self,
        request: i32,
        path: &str,
        body: impl FnOnce(Writer) -> Writer,
    ) -> Result<Option<Vec<u8>>, Error> {
        self.xid = self.xid.checked_add(1).unwrap_or(1);
        let xid = self.xid;
        let sent = self.send(body(Writer::default().int(xid).int(request)));
        match sent.and_then(|()| self.answer(xid)).map_err(|source| self.lost(source))? {
            Ok(answer) => Ok(Some(answer)),
            Err(NO_NODE) => Ok(None),
            Err(-102) => Err(Error::NotAllowed(path.to_owned())),
            Err(code) => Err(Error::Refused { path: path.to_owned(), code }),
        }
    }

    /// The body of the answer with that number, or its error.
    fn answer(&mut self, xid: i32) -> io::Result<Result<Vec<u8>, i32>> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let message = self.message(deadline)?.ok_or(io::ErrorKind::TimedOut)?;
            let mut reader = Reader(&message);
            if reader.int() != Some(xid) {
                self.note_event(&message);
                continue;
            }
            let error = reader.long().and_then(|_zxid| reader.int()).ok_or_else(malformed)?;
            return Ok(if error == 0 { Ok(reader.0.to_vec()) } else { Err(error) });
        }
    }

    fn note_event(&mut self, message: &[u8]) {
        self.has_changed |= Reader(message).int() == Some(EVENT_XID);
    }

    fn send(&mut self, message: Writer) -> io::Result<()> {
        self.last_sent = Instant::now();
        self.stream.write_all(&message.framed())
    }

    /// The next message, without its length. `None` if it does not arrive in time.
    fn message(&mut self, deadline: Instant) -> io::Result<Option<Vec<u8>>> {
        loop {
            if let Some((length, rest)) = self.arrived.split_first_chunk() {
                let length = usize::try_from(i32::from_be_bytes(*length)).ok().filter(|it| *it <= ANSWER_MAX);
                let length = length.ok_or_else(malformed)?;
                if let Some(message) = rest.get(..length).map(<[u8]>::to_vec) {
                    self.arrived.drain(..4 + length);
                    self.last_heard = Instant::now();
                    return Ok(Some(message));
                }
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(None);
            }
            self.stream.set_read_timeout(Some(left.max(Duration::from_millis(1))))?;
            let mut piece = [0; 4096];
            match self.stream.read(&mut piece) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(length) => self.arrived.extend(&piece[..length]),
                Err(error) if is_timeout(&error) => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn lost(&self, source: io::Error) -> Error {
        Error::Lost { server: self.server.clone(), source }
    }
}

impl Drop for Session {
    /// Ends the session at the server, so that what it has created disappears now.
    fn drop(&mut self) {
        let _ = self.send(Writer::default().int(0).int(CLOSE));
    }
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut | io::ErrorKind::Interrupted)
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "an answer is malformed")
}
