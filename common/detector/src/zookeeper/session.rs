//! A connection to one ZooKeeper server. Sessions are never resumed: each connection opens a new one, and the
//! ephemeral znodes of a lost session expire after its timeout.
#![expect(clippy::disallowed_methods, reason = "not an actor; waits for a socket, in `Context::blocking`")]

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use super::Address;
use super::wire::{Reader, Writer};
use crate::HostPort;

/// Maximum response size in bytes. A list of children can exceed the 1 MiB limit on a znode's data.
const RESPONSE_MAX: usize = 16 << 20;
/// Connect timeout per server address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

const CREATE: i32 = 1;
const DELETE: i32 = 2;
const EXISTS: i32 = 3;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const GET_CHILDREN: i32 = 8;
const PING: i32 = 11;
const AUTH: i32 = 100;
const CLOSE: i32 = -11;

/// Reserved XIDs of messages that are not responses to ordinary requests.
const EVENT_XID: i32 = -1;
const PING_XID: i32 = -2;
const AUTH_XID: i32 = -4;

const NO_NODE: i32 = -101;
const BAD_VERSION: i32 = -103;
const NODE_EXISTS: i32 = -110;

const READ: i32 = 1;
const ALL: i32 = 31;
const PERSISTENT: i32 = 0;
const EPHEMERAL_SEQUENTIAL: i32 = 3;

/// An error from a ZooKeeper operation.
#[allow(missing_docs)] // The texts describe it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot reach any ZooKeeper server: {}", .0.join("; "))]
    NoServer(Vec<String>),
    #[error("the connection to ZooKeeper at {server} was lost: {source}")]
    Lost { server: HostPort, source: io::Error },
    #[error("ZooKeeper denied access to `{0}`; use credentials that its ACL allows: zk://user:password@…")]
    NotAllowed(String),
    #[error("ZooKeeper rejected the credentials in the URL")]
    Account,
    #[error("ZooKeeper rejected a request for `{path}` with error {code}")]
    Refused { path: String, code: i32 },
}

/// An open ZooKeeper session. All methods block; each request times out after the session timeout.
///
/// Every request can fail with `Error::Lost` (a write may still have been applied), `Error::NotAllowed` if an
/// ACL denies it, or `Error::Refused` for any other ZooKeeper error code.
#[derive(Debug)]
pub struct Session {
    server: HostPort,
    stream: TcpStream,
    has_account: bool,
    /// The negotiated session timeout.
    timeout: Duration,
    xid: i32,
    /// Received bytes that do not yet form a complete message.
    arrived: Vec<u8>,
    last_sent: Instant,
    last_heard: Instant,
    /// Whether a watch has fired.
    has_changed: bool,
}

impl Session {
    /// Opens a session with the first server that responds, and authenticates if `address` has credentials.
    ///
    /// # Errors
    ///
    /// `NoServer` if no server responds, `Account` if the credentials are rejected, or `Lost` if the
    /// connection breaks during authentication.
    pub fn open(address: &Address, timeout: Duration) -> Result<Session, Error> {
        let mut reasons = Vec::new();
        // Vary the first server by PID to spread clients over the ensemble.
        let first = std::process::id() as usize % address.servers().len();
        let (later, earlier) = address.servers().split_at(first);
        for server in earlier.iter().chain(later) {
            match Session::connect(server, timeout) {
                Ok(mut session) => {
                    session.authenticate(address)?;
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
            let stream = match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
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
            let agreed = agreed.ok_or_else(|| io::Error::other("the server refused the session"))?;
            session.timeout = Duration::from_millis(agreed);
            return Ok(session);
        }
        Err(failed)
    }

    fn authenticate(&mut self, address: &Address) -> Result<(), Error> {
        let Some(account) = address.account() else { return Ok(()) };
        self.has_account = true;
        let request =
            Writer::default().int(AUTH_XID).int(AUTH).int(0).bytes(b"digest").bytes(account.as_bytes());
        let answered = self.send(request).and_then(|()| self.read_response(AUTH_XID));
        match answered.map_err(|source| self.lost(source))? {
            Ok(_) => Ok(()),
            Err(_) => Err(Error::Account),
        }
    }

    /// Lists the children of a znode, or returns `None` if it does not exist. In both cases sets a watch,
    /// which [`wait`](Self::wait) reports.
    pub fn children(&mut self, path: &str) -> Result<Option<Vec<String>>, Error> {
        let watched = |writer: Writer| writer.bytes(path.as_bytes()).bool(true);
        loop {
            if let Some(answer) = self.request(GET_CHILDREN, path, watched)? {
                return Reader(&answer).texts().map(Some).ok_or_else(|| self.lost(malformed()));
            }
            if self.request(EXISTS, path, watched)?.is_none() {
                return Ok(None);
            }
            // The znode was created between the two requests.
        }
    }

    /// Returns a znode's data, or `None` if it does not exist.
    pub fn data(&mut self, path: &str) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.versioned(path)?.map(|(data, _)| data))
    }

    /// Returns a znode's data and version, or `None` if it does not exist.
    pub fn versioned(&mut self, path: &str) -> Result<Option<(Vec<u8>, i32)>, Error> {
        let answer = self.request(GET_DATA, path, |writer| writer.bytes(path.as_bytes()).bool(false))?;
        let read = |answer: Vec<u8>| {
            let mut reader = Reader(&answer);
            let data = reader.bytes()?;
            // Skip `czxid`, `mzxid`, `ctime` and `mtime` in the `Stat`.
            (0..4).try_for_each(|_| reader.long().map(drop))?;
            Some((data, reader.int()?))
        };
        answer.map(|answer| read(answer).ok_or_else(|| self.lost(malformed()))).transpose()
    }

    /// Compare-and-set: writes the znode if its version is `version`. Returns false if the version differs or
    /// the znode does not exist.
    ///
    /// # Errors
    ///
    /// After `Lost`, the write may have been applied.
    pub fn replace(&mut self, path: &str, data: &[u8], version: i32) -> Result<bool, Error> {
        self.if_unchanged(SET_DATA, path, |writer| writer.bytes(path.as_bytes()).bytes(data).int(version))
    }

    /// Deletes the znode if its version is `version`. Returns false if the version differs or the znode does
    /// not exist.
    ///
    /// # Errors
    ///
    /// After `Lost`, the znode may have been deleted.
    pub fn delete_version(&mut self, path: &str, version: i32) -> Result<bool, Error> {
        self.if_unchanged(DELETE, path, |writer| writer.bytes(path.as_bytes()).int(version))
    }

    fn if_unchanged(
        &mut self,
        request: i32,
        path: &str,
        body: impl FnOnce(Writer) -> Writer,
    ) -> Result<bool, Error> {
        match self.request(request, path, body) {
            Ok(answer) => Ok(answer.is_some()),
            Err(Error::Refused { code: BAD_VERSION, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Creates a persistent znode with `data`, and any missing parents. Returns false if the znode already
    /// exists.
    pub fn create_with(&mut self, path: &str, data: &[u8]) -> Result<bool, Error> {
        if let Some((parent, _)) = path.rsplit_once('/').filter(|(parent, _)| !parent.is_empty()) {
            self.create_path(parent)?;
        }
        Ok(self.create(path, data, PERSISTENT)?.is_some())
    }

    /// Creates an empty persistent znode and any missing parents. Idempotent.
    pub fn create_path(&mut self, path: &str) -> Result<(), Error> {
        let ends = path.match_indices('/').map(|(at, _)| at).skip(1).chain([path.len()]);
        for end in ends {
            self.create(&path[..end], b"", PERSISTENT)?;
        }
        Ok(())
    }

    /// Creates an ephemeral sequential znode. Returns its path, including the sequence number.
    pub fn create_ephemeral_sequential(&mut self, path: &str, data: &[u8]) -> Result<String, Error> {
        let created = self.create(path, data, EPHEMERAL_SEQUENTIAL)?;
        created.ok_or_else(|| Error::Refused { path: path.to_owned(), code: NODE_EXISTS })
    }

    /// Returns the created path, or `None` if the znode already exists.
    fn create(&mut self, path: &str, data: &[u8], flags: i32) -> Result<Option<String>, Error> {
        // With credentials, the ACL gives the creator full access and everyone else read access.
        let acl: &[(i32, &str, &str)] = match self.has_account {
            true => &[(READ, "world", "anyone"), (ALL, "auth", "")],
            false => &[(ALL, "world", "anyone")],
        };
        let body = |writer: Writer| {
            let writer = writer.bytes(path.as_bytes()).bytes(data).int(acl.len() as i32);
            let right = |writer: Writer, (perms, scheme, id): &(i32, &str, &str)| {
                writer.int(*perms).bytes(scheme.as_bytes()).bytes(id.as_bytes())
            };
            acl.iter().fold(writer, right).int(flags)
        };
        match self.request(CREATE, path, body) {
            Ok(Some(answer)) => Reader(&answer).text().map(Some).ok_or_else(|| self.lost(malformed())),
            Ok(None) => Err(Error::Refused { path: path.to_owned(), code: NO_NODE }),
            Err(Error::Refused { code: NODE_EXISTS, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Deletes a znode, whatever its version. Succeeds if it does not exist.
    pub fn delete(&mut self, path: &str) -> Result<(), Error> {
        self.request(DELETE, path, |writer| writer.bytes(path.as_bytes()).int(-1)).map(|_| ())
    }

    /// Waits up to `timeout` for a watch to fire, sending pings to keep the session alive. Returns false if
    /// none fired.
    ///
    /// # Errors
    ///
    /// `Lost` if the connection breaks or the server is silent for the session timeout.
    pub fn wait(&mut self, timeout: Duration) -> Result<bool, Error> {
        let end = Instant::now() + timeout;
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

    /// Sends a request and waits for the response body. Returns `None` if the znode does not exist.
    fn request(
        &mut self,
        request: i32,
        path: &str,
        body: impl FnOnce(Writer) -> Writer,
    ) -> Result<Option<Vec<u8>>, Error> {
        self.xid = self.xid.checked_add(1).unwrap_or(1);
        let xid = self.xid;
        let sent = self.send(body(Writer::default().int(xid).int(request)));
        match sent.and_then(|()| self.read_response(xid)).map_err(|source| self.lost(source))? {
            Ok(answer) => Ok(Some(answer)),
            Err(NO_NODE) => Ok(None),
            Err(-102) => Err(Error::NotAllowed(path.to_owned())),
            Err(code) => Err(Error::Refused { path: path.to_owned(), code }),
        }
    }

    /// Waits for the response with `xid`, and returns its body or error code.
    fn read_response(&mut self, xid: i32) -> io::Result<Result<Vec<u8>, i32>> {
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

    /// Reads the next message and strips its length prefix. Returns `None` if `deadline` passes.
    fn message(&mut self, deadline: Instant) -> io::Result<Option<Vec<u8>>> {
        loop {
            if let Some((length, rest)) = self.arrived.split_first_chunk() {
                let length =
                    usize::try_from(i32::from_be_bytes(*length)).ok().filter(|it| *it <= RESPONSE_MAX);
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
    /// Closes the session, so that its ephemeral znodes are deleted immediately.
    fn drop(&mut self) {
        let _ = self.send(Writer::default().int(0).int(CLOSE));
    }
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut | io::ErrorKind::Interrupted)
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "malformed response")
}
