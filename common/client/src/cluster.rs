//! Requests to the leading master: discovery, redirects, and retries during an election.

use std::io::{BufRead, Lines};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use mesos_api::error::ErrorCode;
use mesos_detector::{HostPort, Masters};
use serde::de::DeserializeOwned;

use crate::{Body, Error, HttpClient, NoLeader, Response};

/// Leadership may change during a request, causing further redirects.
const MAX_REDIRECTS: usize = 4;
/// How long a command waits for a leader. Long enough for three elections.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a master may be silent before the next master is asked as well.
const HEDGE_DELAY: Duration = Duration::from_millis(500);
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// A cheap endpoint that only the leader serves.
const LEADER_PROBE_PATH: &str = "/maintenance/status";

/// A client of a cluster's masters. A request looks for the leader again, unless that has answered a moment ago. See the [crate] documentation for an example.
#[derive(Debug, Clone)]
pub struct Client {
    http: HttpClient,
    masters: Vec<HostPort>,
    pub(crate) election_timeout: Duration,
    /// The index of the master through which the leader was last reached. It is asked first.
    preferred: Arc<AtomicUsize>,
}

impl Client {
    /// Reads `masters` from their file or from ZooKeeper if necessary. Does not contact a master. ZooKeeper
    /// is read only once, so create a new client to follow a failover there.
    ///
    /// # Errors
    /// [`Error::MastersFile`], [`Error::ZooKeeper`] or [`Error::NoLeaderInZooKeeper`].
    pub fn new(masters: &Masters, http: HttpClient) -> Result<Client, Error> {
        let masters = match masters.read()? {
            Masters::Listed(masters) => masters,
            Masters::Appointed(master) => vec![master.address().into()],
            Masters::ZooKeeper(address) => match address.leader() {
                Ok(Some(leader)) => {
                    // The master's certificate may have only its hostname.
                    let address = HostPort::from(leader.pid.address());
                    let named = format!("{}:{}", leader.hostname, address.port()).parse().ok();
                    let named = named.filter(|it| *it != address);
                    std::iter::once(address).chain(named).collect()
                }
                Ok(None) => return Err(Error::NoLeaderInZooKeeper { url: address.to_string() }),
                Err(error) => return Err(Error::ZooKeeper(error.into())),
            },
            // `read` never returns a file.
            Masters::File(path) => return Err(Error::NestedMastersFile(path)),
        };
        Ok(Client { http, masters, election_timeout: ELECTION_TIMEOUT, preferred: Arc::default() })
    }

    /// Sets how long a request is retried while there is no leader. The default is 5 s; zero disables retries.
    pub fn with_election_timeout(self, election_timeout: Duration) -> Client {
        Client { election_timeout, ..self }
    }

    /// The masters, in the order in which they were listed.
    pub fn masters(&self) -> &[HostPort] {
        &self.masters
    }

    /// The address of the leading master.
    ///
    /// # Errors
    /// The errors of [`get`](Self::get).
    pub fn leader(&self) -> Result<HostPort, Error> {
        self.get_from_leader(LEADER_PROBE_PATH).map(|(leader, _)| leader)
    }

    /// Like [`leader`](Self::leader), but asks nobody if the leader has answered a moment ago.
    ///
    /// # Errors
    /// The errors of [`get`](Self::get).
    pub fn likely_leader(&self) -> Result<HostPort, Error> {
        self.recent_leader().map_or_else(|| self.leader(), Ok)
    }

    /// Returns the leader, and the body of its response to `GET path`. Standbys must redirect that path.
    ///
    /// # Errors
    /// The errors of [`get`](Self::get).
    pub fn get_from_leader(&self, path: &str) -> Result<(HostPort, String), Error> {
        self.retry_during_election(|| self.probe(path))
    }

    fn probe(&self, path: &str) -> Result<(HostPort, String), Error> {
        let (leader, body) = self.get_once(path)?;
        self.http.pool.set_leader(&leader);
        Ok((leader, body))
    }

    /// The clients of other masters may share the connections.
    fn recent_leader(&self) -> Option<HostPort> {
        self.http.pool.recent_leader().filter(|leader| self.masters.contains(leader))
    }

    /// Calls `send` with the recent leader. If there is none, or it no longer leads, calls it with the master that answers
    /// `GET probe`.
    fn with_leader<T>(&self, probe: &str, send: impl Fn(&HostPort) -> Result<T, Error>) -> Result<T, Error> {
        if let Some(leader) = self.recent_leader() {
            match send(&leader) {
                Err(Error::NoLeader(_) | Error::Connect { .. }) => {}
                outcome => return outcome,
            }
        }
        send(&self.probe(probe)?.0)
    }

    /// The body of the leader's response to `GET path`.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if no master responds, [`Error::NoLeader`] after the election timeout, [`Error::Tls`] if the
    /// client certificate is rejected, and [`Error::Api`] or [`Error::NoViews`] unless the status is 200.
    pub fn get(&self, path: &str) -> Result<String, Error> {
        self.get_from(path).map(|(_, body)| body)
    }

    /// Deserializes the leader's response to `GET path`.
    ///
    /// # Errors
    /// [`Error::Json`], and the errors of [`get`](Self::get).
    pub fn get_json<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        serde_json::from_str(&self.get(path)?).map_err(|source| Error::Json { path: path.to_owned(), source })
    }

    /// Streams the leader's response to `GET path`.
    ///
    /// # Errors
    /// The errors of [`get`](Self::get) and [`HttpClient::open`].
    pub fn open(&self, path: &str) -> Result<Body, Error> {
        match self.http.open(&self.likely_leader()?, path) {
            Err(Error::Api { status: 307, .. } | Error::Api { code: ErrorCode::NoLeader, .. }) => {
                self.http.open(&self.leader()?, path)
            }
            opened => opened,
        }
    }

    /// Subscribes to one of the master's `/views/…` lists (see [`mesos_api::views`]). `path` must have a query, to which `&follow` is appended.
    ///
    /// # Errors
    /// The errors of [`get`](Self::get); [`Error::StreamClosed`] if the leader changes meanwhile.
    pub fn follow(&self, path: &str) -> Result<LineStream, Error> {
        // Find the leader and let it validate the request.
        let (leader, _) = self.get_from(path)?;
        match self.http.open(&leader, &format!("{path}&follow")) {
            Ok(body) => Ok(LineStream { lines: body.lines(), leader }),
            Err(Error::Api { .. }) => Err(Error::StreamClosed { address: leader }),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn post_to_leader(&self, path: &str, body: &str) -> Result<Response, Error> {
        self.send_to_leader("POST", path, body)
    }

    /// Sends a request with a JSON body to the leader. Retries only while no leader has accepted it.
    ///
    /// # Errors
    ///
    /// Fails if no leader responds. An error status is not a failure.
    pub fn send_to_leader(&self, method: &str, path: &str, body: &str) -> Result<Response, Error> {
        let send = |leader: &HostPort| from_leader(leader, self.http.send(leader, method, path, body)?);
        self.retry_during_election(|| self.with_leader(LEADER_PROBE_PATH, send))
    }

    /// Posts `body` to the leader's `/login`, and returns the response body. Needs no credential to find the leader.
    ///
    /// # Errors
    ///
    /// Fails if no leader responds, or with [`Error::Api`] if the leader rejects the login.
    pub fn sign_in(&self, body: &str) -> Result<String, Error> {
        self.retry_during_election(|| {
            let (leader, _) = self.get_once("/login?leader")?;
            from_leader(&leader, self.http.send(&leader, "POST", "/login", body)?)?.into_ok_body()
        })
    }

    /// Calls `send` once, with the master that answers `GET probe`, and returns the body of a success. A single master is tried without
    /// the probe.
    pub(crate) fn send_once(
        &self,
        probe: &str,
        send: impl Fn(&HttpClient, &HostPort) -> Result<Response<Vec<u8>>, Error>,
    ) -> Result<Vec<u8>, Error> {
        let body_of = |master: &HostPort, response: Response<Vec<u8>>| match response.status {
            200 => Ok(response.body),
            _ => from_leader(master, response.into_lossy_text())?.into_ok_body().map(String::into_bytes),
        };
        if let [only] = &self.masters[..] {
            match send(&self.http, only) {
                Ok(response) if response.status == 307 => {}
                Err(error @ Error::Connect { .. }) => return Err(Error::Unreachable(vec![error])),
                response => return body_of(only, response?),
            }
        }
        self.with_leader(probe, |leader| body_of(leader, send(&self.http, leader)?))
    }

    pub(crate) fn with_authorization(self, value: String) -> Client {
        Client { http: self.http.with_authorization(value), ..self }
    }

    fn get_from(&self, path: &str) -> Result<(HostPort, String), Error> {
        self.retry_during_election(|| self.get_once(path))
    }

    fn get_once(&self, path: &str) -> Result<(HostPort, String), Error> {
        let (mut failures, mut no_leader, mut last_redirect) = (Vec::new(), None, None);
        for (index, response) in self.hedged_responses(path) {
            let master = &self.masters[index];
            let response = match response {
                Ok(response) => response,
                Err(error @ Error::Tls(_)) => return Err(error),
                Err(error) => {
                    failures.push(error);
                    continue;
                }
            };
            // Do not wait for the same dead leader once for each standby.
            if let Some(location) = response.header("Location")
                && last_redirect.replace(location.to_owned()).is_some_and(|last| last == location)
            {
                continue;
            }
            let followed = self.http.follow_redirects(master, response, "GET");
            match followed.and_then(|(at, response)| Ok((from_leader(&at, response)?, at))) {
                Ok((response, leader)) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    if response.code() == ErrorCode::UnknownEndpoint && path.starts_with("/views/") {
                        return Err(Error::NoViews { leader });
                    }
                    return Ok((leader, response.into_ok_body()?));
                }
                Err(error @ Error::Tls(_)) => return Err(error),
                // This master may be partitioned from the others.
                Err(error) => no_leader = no_leader.or(Some(error)),
            }
        }
        Err(no_leader.unwrap_or(Error::Unreachable(failures)))
    }

    /// Sends `GET path` to one master after another, and yields each master's index and response in order of arrival. A
    /// machine that is off or frozen costs [`HEDGE_DELAY`] instead of a timeout; see hedged requests in Dean and Barroso,
    /// "The Tail at Scale" (2013).
    fn hedged_responses(&self, path: &str) -> impl Iterator<Item = (usize, Result<Response, Error>)> {
        let (n, leader) = (self.masters.len(), self.recent_leader());
        let of_leader = self.masters.iter().position(|master| Some(master) == leader.as_ref());
        let first = of_leader.unwrap_or_else(|| self.preferred.load(Ordering::Relaxed));
        let (sender, responses) = mpsc::channel();
        let mut unasked = (first..n).chain(0..first);
        let next = move || {
            for index in unasked.by_ref() {
                let (http, master) = (self.http.clone(), self.masters[index].clone());
                let (path, sender) = (path.to_owned(), sender.clone());
                let ask = move || drop(sender.send((index, http.send(&master, "GET", &path, ""))));
                if n == 1 || std::thread::Builder::new().spawn(ask.clone()).is_err() {
                    ask();
                }
                if let Ok(response) = responses.recv_timeout(HEDGE_DELAY) {
                    return Some(response);
                }
            }
            responses.recv().ok()
        };
        std::iter::from_fn(next).take(n)
    }

    /// Retries a request while the masters elect a leader.
    #[expect(clippy::disallowed_methods, reason = "not an actor")]
    fn retry_during_election<T>(&self, mut request: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
        let (start, mut has_extra_attempt) = (Instant::now(), !self.election_timeout.is_zero());
        loop {
            match request() {
                Err(Error::NoLeader(_)) if start.elapsed() < self.election_timeout => {
                    std::thread::sleep(RETRY_INTERVAL)
                }
                // Waiting for a dead leader can take the whole timeout, during which its successor is elected.
                Err(Error::NoLeader(NoLeader::LeaderUnreachable { .. })) if has_extra_attempt => {
                    has_extra_attempt = false;
                }
                outcome => return outcome,
            }
        }
    }
}

/// Turns a response from a non-leader into `NoLeader`. Other 503s are not retried, because the change may
/// already have started.
fn from_leader(master: &HostPort, response: Response) -> Result<Response, Error> {
    let reason = match response.code() {
        _ if response.status == 307 => NoLeader::Deposed,
        ErrorCode::NoLeader => NoLeader::NotElected,
        ErrorCode::Recovering => NoLeader::Recovering,
        _ => return Ok(response),
    };
    Err(Error::NoLeader(reason(master.clone())))
}

impl HttpClient {
    /// Follows the 307 redirects of standby masters, starting with the `response` of `master`. Repeats the request with the
    /// credentials and without a body. Returns the final response and the master that sent it.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if a redirect target is unreachable or the redirects loop; [`Error::InvalidRedirect`];
    /// [`Error::Tls`]; for other methods than `GET`, also [`Error::NoResponse`] and [`Error::NotHttp`].
    pub fn follow_redirects(
        &self,
        master: &HostPort,
        mut response: Response,
        method: &str,
    ) -> Result<(HostPort, Response), Error> {
        let mut at = master.clone();
        for _ in 0..MAX_REDIRECTS {
            if response.status != 307 {
                return Ok((at, response));
            }
            let location = response.header("Location").unwrap_or_default().to_owned();
            let Some((authority, path)) = location.strip_prefix("//").and_then(|rest| rest.split_once('/'))
            else {
                return Err(Error::InvalidRedirect { address: at, location });
            };
            at = authority.parse()?;
            // A standby redirects to a dead leader until its election timeout expires.
            response = self.send(&at, method, &format!("/{path}"), "").map_err(|error| match error {
                Error::Tls(_) => error,
                // The leader may have applied the request, so it is not safe to retry.
                Error::NoResponse { .. } | Error::NotHttp { .. } if method != "GET" => error,
                _ => Error::NoLeader(NoLeader::LeaderUnreachable {
                    master: master.clone(),
                    leader: at.clone(),
                    error: Box::new(error),
                }),
            })?;
        }
        Err(Error::NoLeader(NoLeader::RedirectLoop(master.clone())))
    }
}

/// The lines of a followed view.
pub struct LineStream {
    lines: Lines<Body>,
    leader: HostPort,
}

impl LineStream {
    /// Waits for the next line, without a timeout.
    ///
    /// # Errors
    /// [`Error::StreamClosed`] when the connection closes or breaks.
    pub fn next_line(&mut self) -> Result<String, Error> {
        self.lines
            .next()
            .and_then(Result::ok)
            .ok_or_else(|| Error::StreamClosed { address: self.leader.clone() })
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;
    use crate::Reply;

    /// Starts a fake master that sends one of `answers` per request. Each is the text after `HTTP/1.1`.
    fn master(answers: &'static [&str]) -> HostPort {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            for (answer, client) in answers.iter().zip(listener.incoming()) {
                let mut client = client.unwrap();
                assert!(client.read(&mut [0; 4096]).unwrap() > 0);
                write!(client, "HTTP/1.1 {answer}").unwrap();
            }
        });
        address.into()
    }

    fn client(masters: Vec<HostPort>) -> Client {
        let mut http = HttpClient::new();
        http.pool = Arc::new(crate::pool::Pool::new(Duration::MAX, Duration::MAX));
        Client { http, masters, election_timeout: 12 * ELECTION_TIMEOUT, preferred: Arc::default() }
    }

    const OK: &str = "200 OK\r\n\r\n7";
    const DEAD: &str = "307 Temporary Redirect\r\nLocation: //127.0.0.1:1/master/state\r\n\r\n";
    const NONE: &str = "503 Service Unavailable\r\n\r\nNo leader elected";

    #[test]
    fn a_body_over_the_size_limit_is_an_error_and_not_truncated() {
        let server = master(&["200 OK\r\n\r\n1234", "200 OK\r\n\r\n12345"]);
        let get = || {
            let mut connection = HttpClient::new().connect(&server, Duration::from_secs(60)).unwrap();
            connection.request("GET", "/", &[], b"").unwrap().into_text_of_at_most(4)
        };
        assert_eq!(get().unwrap().body, "1234");
        let error = get().unwrap_err();
        assert!(matches!(error, Error::NoResponse { .. }), "{error:?}");
    }

    #[test]
    fn a_redirected_change_without_a_response_is_not_reported_as_safe_to_retry() {
        let (standby, leader) = (master(&[OK]), master(&["no status"]));
        let mut redirect = HttpClient::new().send(&standby, "POST", "/x", "").unwrap();
        redirect.status = 307;
        redirect.headers.insert("Location", format!("//{leader}/x").parse().unwrap());
        let error = HttpClient::new().follow_redirects(&standby, redirect, "POST").unwrap_err();
        assert!(matches!(error, Error::NotHttp { .. } | Error::NoResponse { .. }), "{error:?}");
    }

    #[test]
    fn call_is_retried_only_until_a_leader_accepts_it() {
        let retried = client(vec![master(&[DEAD, NONE, OK, NONE, OK, DEAD, OK, OK])]);
        assert_eq!(retried.call_json("null").unwrap(), Reply::Response("7".to_owned()));
        let failed = client(vec![master(&[OK, "503 Service Unavailable\r\n\r\nlost", OK, OK])]);
        assert_eq!(failed.call_json("null").unwrap_err().to_string(), "lost");
    }

    /// Starts a fake master that accepts only one connection. Returns the request lines that `answers` have answered.
    fn master_of_one_connection(answers: &'static [&str]) -> (HostPort, mpsc::Receiver<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, (sender, requests)) = (listener.local_addr().unwrap(), mpsc::channel());
        std::thread::spawn(move || {
            let mut client = listener.accept().unwrap().0;
            drop(listener);
            for answer in answers {
                let mut request = [0; 4096];
                let length = client.read(&mut request).unwrap();
                sender.send(request[..length].lines().next().unwrap().unwrap()).unwrap();
                client.write_all(format!("HTTP/1.1 {answer}").as_bytes()).unwrap();
            }
        });
        (address.into(), requests)
    }

    const KEPT_OK: &str = "200 OK\r\nContent-Length: 1\r\n\r\n7";
    const KEPT_NONE: &str = "503 Service Unavailable\r\nContent-Length: 17\r\n\r\nNo leader elected";

    #[test]
    fn changes_follow_the_probe_on_its_connection_until_the_leader_turns_one_away() {
        let (master, requests) =
            master_of_one_connection(&[KEPT_OK, KEPT_OK, KEPT_OK, KEPT_NONE, KEPT_OK, KEPT_OK]);
        let client = client(vec![master]);
        for path in ["/a", "/b", "/c"] {
            assert_eq!(client.send_to_leader("POST", path, "").unwrap().body, "7");
        }
        let paths = Vec::from_iter(requests.iter().map(|line| line.split(' ').nth(1).unwrap().to_owned()));
        assert_eq!(paths, [LEADER_PROBE_PATH, "/a", "/b", "/c", LEADER_PROBE_PATH, "/c"]);
    }

    #[test]
    fn a_change_whose_reused_connection_breaks_is_not_repeated() {
        let (master, requests) = master_of_one_connection(&[KEPT_OK, "no status"]);
        let error = client(vec![master]).send_to_leader("POST", "/a", "").unwrap_err();
        assert!(matches!(error, Error::NotHttp { .. } | Error::NoResponse { .. }), "{error:?}");
        assert_eq!(requests.iter().count(), 2);
    }

    #[test]
    fn a_frozen_master_is_passed_over_and_not_asked_first_again() {
        let frozen = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = client(vec![frozen.local_addr().unwrap().into(), master(&[OK, OK])]);
        assert_eq!(client.hedged_responses("/").next().unwrap().0, 1);
        assert_eq!(client.get("/").unwrap(), "7");
        assert_eq!(client.preferred.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn a_redirect_to_a_dead_leader_is_retried_even_if_it_took_the_whole_timeout() {
        let client = client(vec![master(&[DEAD, OK])]).with_election_timeout(Duration::from_nanos(1));
        assert_eq!(client.get("/").unwrap(), "7");
    }

    #[test]
    fn a_master_without_a_leader_does_not_hide_the_others() {
        let client = client(vec![master(&[NONE]), master(&[OK])]);
        assert_eq!(client.get_once("/").unwrap().0, client.masters[1]);
    }
}
