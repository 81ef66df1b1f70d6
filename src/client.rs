//! Asks the masters of a cluster, for commands that people type.

use std::io::{BufRead, BufReader};
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args;
use detector::{HostPort, Masters};
use serde::de::DeserializeOwned;
use serde_json::Value;
use socket2::Socket;

use crate::contexts;
use crate::flags;
use crate::http::{self, Response};
use crate::keys;
use crate::refusal::Refusal;

/// The leader may change during a request, so that it redirects again.
const MAX_REDIRECTS: usize = 4;
/// How long a command waits for a leader. That is enough for three elections.
const ELECTIONS: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(50);
/// A short page that only the leader answers.
const OF_LEADER: &str = "/maintenance/status";

/// Masters answer, but none of them has taken the request, so it is safe to repeat.
#[derive(Debug, thiserror::Error)]
#[error("no leading master answers: {0}; `mesos masters` shows the group")]
struct NoLeader(String);

/// Which cluster to ask.
#[derive(Args, Debug, Clone)]
pub(crate) struct ClusterFlags {
    /// The masters to ask: m1:5050,m2:5050,m3:5050. By default those of the context, of the file
    /// /etc/mesos/masters, or 127.0.0.1:5050.
    #[arg(long = "master", value_name = "HOST:PORT,…", value_parser = flags::masters)]
    master: Option<Masters>,
    /// The cluster to ask, by its name in `mesos contexts`.
    #[arg(long = "context", value_name = "NAME")]
    context: Option<String>,
    /// Your account, if the cluster wants one: a file with {"principal":"me","secret":"…"}. By default that of the context.
    #[arg(long = "credential", value_name = "FILE")]
    credential: Option<PathBuf>,
    /// The keys of the cluster, if it has some: the directory that `mesos keys init` has made. By default those of the context.
    #[arg(long = "keys", value_name = "DIR")]
    pub(crate) keys: Option<PathBuf>,
}

impl ClusterFlags {
    pub(crate) fn client(&self) -> anyhow::Result<Client> {
        Client::of(&self.masters()?)
    }

    /// The same flags for another command of this program.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let values = [
            ("master", self.master.as_ref().map(ToString::to_string)),
            ("context", self.context.clone()),
            ("credential", path(&self.credential)),
            ("keys", path(&self.keys)),
        ];
        values.into_iter().filter_map(|(name, value)| Some(format!("--{name}={}", value?))).collect()
    }

    /// The chosen context in its colour, to show which cluster will change. Empty if its masters are named.
    pub(crate) fn label(&self) -> String {
        match self.master {
            Some(_) => String::new(),
            None => contexts::label(self.context.as_deref()),
        }
    }

    /// The masters of the cluster. Signs in there.
    pub(crate) fn masters(&self) -> anyhow::Result<Masters> {
        keys::sign_in(self.keys.as_deref(), self.credential.as_deref())?;
        match named(self.master.as_ref(), self.context.as_deref())? {
            Some(masters) => Ok(masters),
            None => contexts::masters(None),
        }
    }
}

/// The masters that `--master` or `--context` names, if one of them is given.
pub(crate) fn named(master: Option<&Masters>, context: Option<&str>) -> anyhow::Result<Option<Masters>> {
    match (master, context) {
        (Some(_), Some(_)) => {
            Err(Refusal::Usage("--master and --context name two clusters; give one".into()).into())
        }
        (Some(masters), None) => Ok(Some(masters.clone())),
        (None, Some(name)) => contexts::masters(Some(name)).map(Some),
        (None, None) => Ok(None),
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Client {
    masters: Vec<HostPort>,
    /// How long a request waits for a leader.
    patience: Duration,
}

impl Client {
    pub(crate) fn of(masters: &Masters) -> anyhow::Result<Client> {
        let masters = match masters.read()? {
            Masters::Listed(masters) => masters,
            Masters::Appointed(master) => vec![master.address().into()],
            Masters::ZooKeeper(address) => match address.leader() {
                Ok(Some(leader)) => vec![leader.pid.address().into()],
                Ok(None) => return Err(Refusal::NoAnswer(vec![format!("{address} names none")]).into()),
                Err(error) => return Err(Refusal::NoAnswer(vec![error]).into()),
            },
            // `read` never returns a file.
            Masters::File(path) => bail!("`{}` names no masters", path.display()),
        };
        Ok(Client { masters, patience: ELECTIONS })
    }

    /// The same client for commands that ask again by themselves: it does not wait for an election.
    pub(crate) fn impatient(self) -> Client {
        Client { patience: Duration::ZERO, ..self }
    }

    pub(crate) fn masters(&self) -> &[HostPort] {
        &self.masters
    }

    /// The first of the masters, for an address that people open.
    pub(crate) fn first(&self) -> &HostPort {
        &self.masters[0]
    }

    /// The body of the leader's answer.
    pub(crate) fn get(&self, path: &str) -> anyhow::Result<String> {
        self.get_from(path).map(|(_, response)| response.body)
    }

    pub(crate) fn get_json<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        let body = self.get(path)?;
        serde_json::from_str(&body)
            .with_context(|| format!("the answer to {path} is not what this version expects"))
    }

    /// The address of the master that leads.
    pub(crate) fn leader(&self) -> anyhow::Result<HostPort> {
        self.get_from(OF_LEADER).map(|(leader, _)| leader)
    }

    /// The leader, and its answer.
    fn get_from(&self, path: &str) -> anyhow::Result<(HostPort, Response)> {
        through_election(self.patience, || self.get_once(path))
    }

    fn get_once(&self, path: &str) -> anyhow::Result<(HostPort, Response)> {
        let (mut failures, mut no_leader) = (Vec::new(), None);
        for master in &self.masters {
            let response = match http::request(master, "GET", path) {
                Ok(response) => response,
                Err(error) => {
                    failures.push(format!("{error:#}"));
                    continue;
                }
            };
            let followed = follow_redirects(master, response, "GET");
            match followed.and_then(|(at, response)| Ok((from_leader(&at, response)?, at))) {
                Ok((response, leader)) => {
                    // Ours says what it does not know.
                    let says_nothing = response.body.is_empty() || response.body.starts_with("404");
                    if response.status == 404 && says_nothing && path.starts_with("/views/") {
                        let why = format!("{leader} has no lists; it may be a master of Apache Mesos");
                        return Err(Refusal::NotFound(why).into());
                    }
                    return checked(response).map(|response| (leader, response));
                }
                // This master may be cut off from the others.
                Err(error) => no_leader = no_leader.or(Some(error)),
            }
        }
        Err(no_leader.unwrap_or_else(|| Refusal::NoAnswer(failures).into()))
    }

    /// Has the leader change the cluster.
    pub(crate) fn call(&self, call: &Value) -> anyhow::Result<()> {
        // Commands make only valid calls, so a call that is refused does not fit the state of the cluster.
        let refused = |error: anyhow::Error| match error.downcast() {
            Ok(Refusal::Usage(why)) => Refusal::Conflict(why).into(),
            Ok(other) => other.into(),
            Err(error) => error,
        };
        self.ask(call).map(drop).map_err(refused)
    }

    /// Asks the leader by the operator API. The answer is null if it has no content.
    pub(crate) fn ask(&self, call: &Value) -> anyhow::Result<Value> {
        let response = through_election(self.patience, || {
            let (leader, _) = self.get_once(OF_LEADER)?;
            from_leader(&leader, http::post(&leader, "/api/v1", &call.to_string())?)
        })?;
        if response.status == 202 {
            // Asked for, and not confirmed yet.
            if !response.body.is_empty() {
                eprintln!("mesos: {}", response.body.trim());
            }
            return Ok(Value::Null);
        }
        let body = checked(response)?.body;
        if body.is_empty() { Ok(Value::Null) } else { Ok(serde_json::from_str(&body)?) }
    }

    /// The body of the leader's answer, which may have any length.
    pub(crate) fn open(&self, path: &str) -> anyhow::Result<BufReader<Socket>> {
        open(&self.leader()?, path, http::authorization())
    }

    /// Fails if the cluster does not serve this program: it needs keys, or does not trust this machine or user. Masters that do
    /// not answer may start later.
    pub(crate) fn check_access(&self) -> anyhow::Result<()> {
        // `/health` needs no account.
        match self.masters.iter().find_map(|master| http::request(master, "GET", "/health").ok()) {
            Some(answer) if answer.status == 403 => checked(answer).map(drop),
            answer => answer.map_or(Ok(()), |answer| known(answer).map(drop)),
        }
    }

    /// Calls `take` with each line of an answer that goes on. Ends with the connection, or when `take` breaks.
    pub(crate) fn follow(
        &self,
        path: &str,
        mut take: impl FnMut(&str) -> anyhow::Result<ControlFlow<()>>,
    ) -> anyhow::Result<()> {
        // Finds the leader, and has it check the request.
        let (leader, _) = self.get_from(path)?;
        let (_, answer) = http::open(&leader, &format!("{path}&follow"), http::authorization())?;
        for line in answer.lines() {
            if take(&line?)?.is_break() {
                return Ok(());
            }
        }
        bail!("lost the connection to {leader}")
    }
}

/// Repeats a request while masters elect a leader.
#[expect(clippy::disallowed_methods, reason = "not an actor")]
fn through_election<T>(
    patience: Duration,
    mut request: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let end = Instant::now() + patience;
    loop {
        match request() {
            Err(error) if error.is::<NoLeader>() && Instant::now() < end => std::thread::sleep(PAUSE),
            outcome => return outcome,
        }
    }
}

/// Refuses the answer of a master that does not lead. Other answers with 503 may come after a change has begun.
fn from_leader(master: &HostPort, response: Response) -> anyhow::Result<Response> {
    let why = match (response.status, response.body.trim()) {
        (307, _) => "has just lost the lead",
        (503, "No leader elected") => "knows of none",
        (503, "Master has not finished recovery") => "still reads the registry",
        _ => return Ok(response),
    };
    Err(NoLeader(format!("{master} {why}")).into())
}

pub(crate) const NO_ACCOUNT: &str = "this cluster wants to know who you are, or does not know this account: give a --credential, or an account \
                          to the context (`mesos contexts add --help`)";

const NO_KEYS: &str = "this cluster speaks TLS only: give its --keys, or keep them in the context (`mesos contexts add --help`)";

/// Refuses an answer to a client that the cluster does not know.
pub(crate) fn known(response: Response) -> anyhow::Result<Response> {
    let why = match response.status {
        401 => NO_ACCOUNT,
        426 => NO_KEYS,
        // The certificate was refused; see `tls`.
        495 => response.body.trim(),
        _ => return Ok(response),
    };
    Err(Refusal::NotAllowed(why.to_owned()).into())
}

/// The body of an answer, which may have any length. `account` is a header.
pub(crate) fn open(from: &HostPort, path: &str, account: &str) -> anyhow::Result<BufReader<Socket>> {
    let (response, body) = http::open(from, path, account)?;
    checked(response).map(|_| body)
}

/// The answer of an agent that is asked itself, because masters of Apache Mesos pass nothing on.
pub(crate) fn ask_agent(agent: &HostPort, method: &str, path: &str, body: &str) -> anyhow::Result<String> {
    checked(http::ask_agent(agent, method, path, body)?).map(|response| response.body)
}

/// An answer that is no error.
fn checked(response: Response) -> anyhow::Result<Response> {
    let response = known(response)?;
    let why = || response.body.trim().to_owned();
    Err(match response.status {
        200 => return Ok(response),
        400 => Refusal::Usage(why()).into(),
        409 => Refusal::Conflict(why()).into(),
        403 => Refusal::NotAllowed(why()).into(),
        404 => Refusal::NotFound(why()).into(),
        _ => anyhow::anyhow!("{}", why()),
    })
}

/// Follows the redirects of masters that do not lead. Returns who answered in the end.
pub(crate) fn follow_redirects(
    master: &HostPort,
    mut response: Response,
    method: &str,
) -> anyhow::Result<(HostPort, Response)> {
    let mut at = master.clone();
    for _ in 0..MAX_REDIRECTS {
        if response.status != 307 {
            return Ok((at, response));
        }
        let location = response.location.unwrap_or_default();
        let (authority, path) = location
            .strip_prefix("//")
            .and_then(|rest| rest.split_once('/'))
            .with_context(|| format!("{at} redirects to `{location}`, which is not the URL of a master"))?;
        at = authority.parse()?;
        // A standby names a dead leader until its election timeout.
        response = http::request(&at, method, &format!("/{path}"))
            .map_err(|error| NoLeader(format!("{master} names {at}: {error:#}")))?;
    }
    Err(NoLeader(format!("{master} and others redirect to each other")).into())
}

/// A path with parameters. Those without a value are left out.
pub(crate) fn path(path: &str, parameters: &[(&str, &str)]) -> String {
    let mut out = path.to_owned();
    let mut separator = '?';
    for (name, value) in parameters.iter().filter(|(_, value)| !value.is_empty()) {
        out.push_str(&format!("{separator}{name}={}", encoded(value)));
        separator = '&';
    }
    // So that more can follow.
    if separator == '?' { out + "?" } else { out }
}

/// Percent-encodes all but letters, digits and `-_.~:/,*`.
pub(crate) fn encoded(text: &str) -> String {
    let mut out = String::new();
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' => out.push(char::from(byte)),
            b'-' | b'_' | b'.' | b'~' | b':' | b'/' | b',' | b'*' => out.push(char::from(byte)),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    /// A master that gives these answers, one to each request: what follows `HTTP/1.1`.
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

    const OK: &str = "200 OK\r\n\r\n7";
    const NONE: &str = "503 Service Unavailable\r\n\r\nNo leader elected";

    #[test]
    fn a_call_is_repeated_only_while_no_leader_has_taken_it() {
        const DEAD: &str = "307 Temporary Redirect\r\nLocation: //127.0.0.1:1/master/state\r\n\r\n";
        let client = Client {
            patience: 12 * ELECTIONS,
            masters: vec![master(&[DEAD, NONE, OK, NONE, OK, DEAD, OK, OK])],
        };
        assert_eq!(client.ask(&Value::Null).unwrap(), 7);
        let client = Client {
            patience: 12 * ELECTIONS,
            masters: vec![master(&[OK, "503 Service Unavailable\r\n\r\nlost", OK, OK])],
        };
        assert_eq!(client.ask(&Value::Null).unwrap_err().to_string(), "lost");
    }

    #[test]
    fn a_master_without_a_leader_does_not_hide_the_others() {
        let client = Client { patience: 12 * ELECTIONS, masters: vec![master(&[NONE]), master(&[OK])] };
        assert_eq!(client.get_once("/").unwrap().0, client.masters[1]);
    }

    #[test]
    fn parameters_are_encoded_and_empty_ones_left_out() {
        let of = [("filter", "state:failed role:eng/* a&b"), ("sort", ""), ("rows", "5")];
        assert_eq!(path("/views/tasks", &of), "/views/tasks?filter=state:failed%20role:eng/*%20a%26b&rows=5");
        assert_eq!(path("/views/tasks", &[]), "/views/tasks?");
    }
}
