//! Blocking HTTP client for the masters, used by the CLI commands.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use mesos_api::error::{ErrorCode, with_causes};
use mesos_api::v1::master;
use mesos_api::v1::master::response::get_agents;
use mesos_api::views::Page;
use mesos_client::{Body, Error, IntoCall, Reply};
pub use mesos_client::{percent_encode, with_query};
use mesos_detector::{HostPort, Masters};
use serde::de::DeserializeOwned;

use crate::error::CommandError;
use crate::http::{self, Response};
use crate::queue::Queue;
use crate::{contexts, flags, trust};

/// The most rows in a page of a list.
pub(crate) const PAGE_SIZE: usize = 1000;

/// Flags that select the cluster and the credentials.
#[derive(Args, Debug, Clone, Default)]
pub struct ClusterFlags {
    /// Master addresses, e.g. m1:5050,m2:5050,m3:5050. Defaults to the current context, then
    /// /etc/mesos/masters, then 127.0.0.1:5050.
    #[arg(long = "master", value_name = "HOST:PORT,…", value_parser = flags::masters)]
    master: Option<Masters>,
    /// Name of the context to use (see `mesos contexts`).
    #[arg(long = "context", value_name = "NAME")]
    context: Option<String>,
    /// Credential file containing {"principal":"me","secret":"…"}. Defaults to the context's credential.
    #[arg(long = "credential", value_name = "FILE")]
    credential: Option<PathBuf>,
    /// Directory with the cluster's CA certificate, `authority.crt`. A master's own directory signs in as an admin. Defaults to the context's
    /// directory.
    #[arg(long = "keys", value_name = "DIR")]
    pub(crate) keys: Option<PathBuf>,
}

impl ClusterFlags {
    /// Returns the image registry of the context. `--master` may name another cluster.
    pub(crate) fn registry(&self) -> anyhow::Result<Option<String>> {
        let config = crate::contexts::Config::read()?;
        let current = config.context.as_ref().filter(|_| self.master.is_none());
        let Some(name) = self.context.as_ref().or(current) else { return Ok(None) };
        Ok(contexts::find(&config, name)?.registry.clone())
    }

    /// Selects these masters, with a node's keys.
    pub fn of_node(masters: &[HostPort], keys: &std::path::Path) -> ClusterFlags {
        let (master, keys) = (Some(Masters::Listed(masters.to_vec())), Some(keys.to_owned()));
        ClusterFlags { master, context: None, credential: None, keys }
    }

    pub fn client(&self) -> anyhow::Result<Client> {
        Client::of(&self.masters()?)
    }

    /// Returns these flags as arguments for another `mesos` command.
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

    /// Returns the context's name in its color, to show which cluster a change affects. Empty if `--master`
    /// is given.
    pub(crate) fn label(&self) -> String {
        match self.master {
            Some(_) => String::new(),
            None => contexts::label(self.context.as_deref()),
        }
    }

    /// Resolves the cluster's masters and loads the credentials for them.
    pub fn masters(&self) -> anyhow::Result<Masters> {
        trust::install_credentials(self.keys.as_deref(), self.credential.as_deref())?;
        let masters = match (&self.master, self.context.as_deref()) {
            (Some(_), Some(_)) => {
                return Err(
                    CommandError::Usage("--master and --context are mutually exclusive".into()).into()
                );
            }
            (Some(masters), None) => contexts::reuse_login(masters).map(|()| masters.clone())?,
            (None, name) => contexts::masters(name)?,
        };
        if let Some(dir) = &self.keys {
            crate::discovery::follow_rotation(dir, &masters);
        }
        Ok(masters)
    }

    /// Returns whether `--master` or `--context` is given.
    pub fn is_given(&self) -> bool {
        self.master.is_some() || self.context.is_some()
    }
}

/// A [`mesos_client::Client`] with the user's credentials, whose errors map to exit codes.
#[derive(Debug, Clone)]
pub struct Client(mesos_client::Client);

impl Client {
    /// Returns whether agents are reached only through the leader's relay, as in a cluster from `mesos init`.
    pub(crate) fn needs_relay(&self) -> bool {
        http::is_known_as_managed() || http::tls().is_some() && self.get("/authority").is_ok()
    }

    pub fn of(masters: &Masters) -> anyhow::Result<Client> {
        Client::with_http(masters, http::client())
    }

    /// Returns a client with other credentials than the user's.
    pub(crate) fn with_http(masters: &Masters, http: mesos_client::HttpClient) -> anyhow::Result<Client> {
        let client = mesos_client::Client::new(masters, http).map_err(classify)?;
        client.masters().first().into_iter().for_each(crate::book::served_by);
        Ok(Client(client))
    }

    pub fn queue(&self) -> Queue {
        Queue::new(self.0.clone())
    }

    /// Sends `body` as JSON to the leader, and returns the response body.
    pub(crate) fn request(
        &self,
        method: &str,
        path: &str,
        body: &impl serde::Serialize,
    ) -> anyhow::Result<String> {
        self.send_to_leader(method, path, &serde_json::to_string(body)?)?.into_ok_body().map_err(classify)
    }

    /// Returns a client that does not wait for an election, for commands that retry on their own.
    pub fn without_leader_wait(self) -> Client {
        Client(self.0.with_election_timeout(Duration::ZERO))
    }

    pub fn masters(&self) -> &[HostPort] {
        self.0.masters()
    }

    /// Returns the first master, for building URLs shown to the user.
    pub fn first(&self) -> &HostPort {
        &self.masters()[0]
    }

    /// Sends a GET request to the leader and returns the response body.
    pub(crate) fn get(&self, path: &str) -> anyhow::Result<String> {
        self.0.get(path).map_err(classify)
    }

    pub fn get_json<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        self.0.get_json(path).map_err(|error| match error {
            Error::Json { .. } => anyhow::Error::from(error).context(self.not_a_master()),
            error => classify(error),
        })
    }

    /// Returns the first `n_rows` of a list of the master, such as `agents`. An empty `sort` is the list's own order.
    pub(crate) fn page<R: DeserializeOwned>(
        &self,
        list: &str,
        filter: &str,
        sort: &str,
        n_rows: usize,
    ) -> anyhow::Result<Page<R>> {
        let query = [("filter", filter), ("sort", sort), ("rows", &n_rows.to_string())];
        self.get_json(&with_query(&format!("/views/{list}"), &query))
    }

    /// Returns the rows of a full [page](Self::page).
    pub(crate) fn rows<R: DeserializeOwned>(&self, list: &str, filter: &str) -> anyhow::Result<Vec<R>> {
        Ok(self.page(list, filter, "", PAGE_SIZE)?.rows)
    }

    /// Deserializes a body that [`get`](Self::get) returned.
    pub fn parse<T: DeserializeOwned>(&self, body: &str) -> anyhow::Result<T> {
        serde_json::from_str(body).map_err(|error| anyhow::Error::from(error).context(self.not_a_master()))
    }

    /// Returns the address of the leading master.
    pub fn leader(&self) -> anyhow::Result<HostPort> {
        self.0.leader().map_err(classify)
    }

    /// See [`mesos_client::Client::likely_leader`].
    pub(crate) fn likely_leader(&self) -> anyhow::Result<HostPort> {
        self.0.likely_leader().map_err(classify)
    }

    /// See [`mesos_client::Client::send_to_leader`].
    pub(crate) fn send_to_leader(&self, method: &str, path: &str, body: &str) -> anyhow::Result<Response> {
        self.0.send_to_leader(method, path, body).map_err(classify)
    }

    /// Sends a mutating operator API call to the leader.
    pub fn call(&self, call: impl IntoCall) -> anyhow::Result<()> {
        self.call_with_hint(call, |_| None)
    }

    /// Like [`call`](Self::call). If the master rejects the call, `hint` may add a sentence to the error.
    pub(crate) fn call_with_hint(
        &self,
        call: impl IntoCall,
        hint: impl FnOnce(ErrorCode) -> Option<String>,
    ) -> anyhow::Result<()> {
        match self.0.call(call) {
            // Commands only build well-formed calls, so a 400 means a conflict with the cluster's state.
            Err(Error::Api { status: 400 | 409, code, message }) => {
                let hint = hint(code).map(|hint| format!(". {hint}")).unwrap_or_default();
                Err(CommandError::Conflict(message + &hint).into())
            }
            reply => response_of(reply).map(drop),
        }
    }

    /// Sends a read-only operator call. Fails if the response has no type, so that `{}` from another kind of server is not
    /// taken for an empty list.
    pub fn ask(&self, call: impl IntoCall) -> anyhow::Result<master::Response> {
        let reply = match self.0.call(call) {
            Err(error @ Error::OperatorResponse(_)) => {
                return Err(anyhow::Error::from(error).context(self.not_a_master()));
            }
            reply => reply,
        };
        let response = response_of(reply)?.filter(|response| response.r#type.is_some());
        response.ok_or_else(|| self.not_a_master())
    }

    /// The error for a successful response that no master would send.
    pub fn not_a_master(&self) -> anyhow::Error {
        let addresses: Vec<_> = self.masters().iter().map(ToString::to_string).collect();
        anyhow::anyhow!("unexpected response from {}; check that it is a Mesos master", addresses.join(","))
    }

    /// Sends an operator call as JSON text. Returns the response body, if there is one.
    pub(crate) fn call_json(&self, call: &str) -> anyhow::Result<Option<String>> {
        response_of(self.0.call_json(call))
    }

    /// The registered agents.
    pub(crate) fn agents(&self) -> anyhow::Result<Vec<get_agents::Agent>> {
        Ok(self.ask(master::call::Type::GetAgents)?.get_agents.unwrap_or_default().agents)
    }

    /// Sends a GET request to the leader and returns the body as a stream.
    pub fn open(&self, path: &str) -> anyhow::Result<Body> {
        self.0.open(path).map_err(classify)
    }

    /// Fails if the cluster rejects this client, because it requires TLS or does not trust this host or user.
    /// Unreachable masters are not an error, since they may start later.
    pub fn check_access(&self) -> anyhow::Result<()> {
        for master in self.masters() {
            // `/health` requires no authentication.
            return match http::client().send(master, "GET", "/health", "") {
                Ok(answer) if answer.status == 403 => answer.into_ok_body().map(drop).map_err(classify),
                Ok(answer) => known(answer).map(drop),
                Err(error @ Error::Tls(_)) => Err(classify(error)),
                Err(_) => continue,
            };
        }
        Ok(())
    }

    /// Calls `take` for each line of a streaming response, until `take` breaks. A closed connection is an
    /// error.
    pub(crate) fn follow(
        &self,
        path: &str,
        mut take: impl FnMut(&str) -> anyhow::Result<ControlFlow<()>>,
    ) -> anyhow::Result<()> {
        let mut lines = self.0.follow(path).map_err(classify)?;
        while take(&lines.next_line()?)?.is_continue() {}
        Ok(())
    }
}

/// The response to an operator call. Prints the master's note about an unconfirmed change.
fn response_of<T>(reply: Result<Reply<T>, Error>) -> anyhow::Result<Option<T>> {
    Ok(match reply.map_err(classify)? {
        Reply::Response(response) => Some(response),
        Reply::Empty => None,
        Reply::Pending(note) => {
            eprintln!("mesos: {note}");
            None
        }
    })
}

pub const NO_ACCOUNT: &str = "authentication is required, or the credential is wrong or has expired: run `mesos login`, pass --credential, \
                          or add a credential to the context (`mesos contexts add --help`)";

const NO_KEYS: &str = "this cluster requires TLS: run `mesos login`, pass --keys, or add the keys to the context (`mesos contexts add --help`). \
                       With --master, only a login to the same cluster applies";

/// The error for a 403 response, whose body may be only the status, as in Apache Mesos. Adds the account and the remedy.
pub(crate) fn forbidden(message: String) -> CommandError {
    CommandError::NotAllowed(match http::principal().filter(|_| crate::tenancy::is_signed_in()) {
        Some(account) => format!(
            "{}\n  You are signed in as {account}. `mesos admin teams` shows your teams, an admin grants rights with \
             `mesos admin teams set-member`, and `mesos login --account NAME` switches accounts.",
            message.trim_end()
        ),
        None => message,
    })
}

/// Like [`known`], and also turns a 403 response into an error.
pub fn authorized(response: Response) -> anyhow::Result<Response> {
    if response.status == 403 {
        Err(forbidden(response.body.trim().to_owned()).into())
    } else {
        known(response)
    }
}

/// Turns authentication and TLS failures into errors.
pub fn known(response: Response) -> anyhow::Result<Response> {
    let why = match response.status {
        401 => NO_ACCOUNT,
        426 => NO_KEYS,
        _ => return Ok(response),
    };
    Err(CommandError::NotAllowed(why.to_owned()).into())
}

/// Converts a client error to the [`CommandError`] that determines the exit code. Other errors pass through.
pub fn classify(error: Error) -> anyhow::Error {
    let refusal = match error {
        Error::Api { status: 400, message, .. } => CommandError::Usage(message),
        Error::Api { status: 401, .. } => CommandError::NotAllowed(NO_ACCOUNT.to_owned()),
        Error::Api { status: 403, message, .. } => forbidden(message),
        Error::Api { status: 404, message, .. } => CommandError::NotFound(message),
        Error::Api { status: 409, message, .. } => CommandError::Conflict(message),
        Error::Api { status: 426, .. } => CommandError::NotAllowed(NO_KEYS.to_owned()),
        Error::Tls(_) => CommandError::NotAllowed(error.to_string()),
        Error::NoViews { .. } => CommandError::NotFound(error.to_string()),
        Error::Unreachable(errors) => {
            CommandError::NoAnswer(errors.iter().map(|error| with_causes(error)).collect())
        }
        Error::ZooKeeper(_) | Error::NoLeaderInZooKeeper { .. } => {
            CommandError::NoAnswer(vec![with_causes(&error)])
        }
        _ => return error.into(),
    };
    refusal.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_from_another_kind_of_server_is_reported_as_such() {
        let client = Client::of(&"127.0.0.1:1".parse().unwrap()).unwrap();
        let error = client.parse::<Vec<u8>>("{}").unwrap_err();
        assert_eq!(error.to_string(), client.not_a_master().to_string());
    }
}
