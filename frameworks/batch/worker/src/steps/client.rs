//! The client of the step servers of a job.

use std::fs::File;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::try_join_all;
use mesos_batch_api::Exit;
use mesos_batch_api::protocol::{Allocation, Endpoint};
use serde::{Deserialize, Serialize};

use super::connection::Connection;
use super::messages::{Open, Purpose, Reply};
use super::{Grant, NodeLaunch, PlacementError, PrivateKey, Relay, StepRequest};

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a client that has finished waits for the first node to record that.
const RESULT_TIMEOUT: Duration = Duration::from_secs(60);
const CONTACT_VARIABLE: &str = "MESOS_BATCH_CONTACT";
/// The agent serves no file with this extension.
const CONTACT_FILE: &str = ".steps.mesos-private";

/// Why a step did not run to its end.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The messages describe the variants.
pub enum ClientError {
    #[error("cannot communicate with the job's worker at {endpoint}")]
    Connection { endpoint: String, source: io::Error },
    #[error("Job/step already completing or completed")]
    Ended,
    #[error(transparent)]
    Refused(#[from] PlacementError),
    #[error("{0}")]
    Failed(String),
    #[error("cannot write the output of the step: {0}")]
    OutputLost(String),
    #[error("the job's worker has sent an unexpected reply; use the version of `mesos` that the agents run")]
    Protocol,
    #[error("cannot set up TLS")]
    Tls(#[from] rustls::Error),
}

/// How the processes of a job reach a step server without asking a master.
///
/// It is kept in a private file, because job scripts often print their environment to logs that others can read.
#[derive(Serialize, Deserialize)]
pub struct Contact {
    /// Any step server of the job.
    endpoint: Endpoint,
    /// The seed of a private key that the job's servers accept.
    seed: [u8; 32],
}

impl Contact {
    /// The servers of the job must accept `key`.
    pub fn new(endpoint: Endpoint, key: &PrivateKey) -> Contact {
        Contact { endpoint, seed: key.seed }
    }

    /// Creates the file in `directory`.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        let mut file =
            File::options().write(true).create_new(true).mode(0o600).open(directory.join(CONTACT_FILE))?;
        file.write_all(&serde_json::to_vec(self)?)
    }

    /// Returns the environment variable that points to the file in `directory`.
    pub fn variable(directory: &Path) -> (String, String) {
        (CONTACT_VARIABLE.to_owned(), directory.display().to_string())
    }

    /// Returns the directory that the environment points to. Within a job, it is the worker's sandbox.
    pub fn directory() -> Option<PathBuf> {
        std::env::var_os(CONTACT_VARIABLE).map(PathBuf::from)
    }

    /// Reads the file in `directory`.
    pub fn read(directory: &Path) -> io::Result<Contact> {
        Ok(serde_json::from_slice(&std::fs::read(directory.join(CONTACT_FILE))?)?)
    }

    /// Asks the server which attempt it is running, and returns a client of that attempt.
    pub async fn client(&self) -> Result<Client, ClientError> {
        let (key, open) =
            (PrivateKey::from_seed(self.seed)?, Open { sequence: None, purpose: Purpose::Describe });
        match Link::open(&key, &self.endpoint, &open).await?.reply().await? {
            Reply::Allocation(allocation) => Ok(Client::new(*allocation, key)),
            _ => Err(ClientError::Protocol),
        }
    }
}

/// Starts steps in one attempt.
pub struct Client {
    allocation: Allocation,
    key: PrivateKey,
}

/// Keeps a job without a main process running. Dropping it cancels the job.
/// It has no link once the job is revoked.
pub struct Hold(Option<Link>);

/// A step that has its resources. Dropping it cancels the step.
pub struct Step<'a> {
    client: &'a Client,
    link: Link,
    /// Where the ranks are to run.
    pub grant: Grant,
}

impl Client {
    /// Does not connect yet. The queue must have admitted `key`.
    pub fn new(allocation: Allocation, key: PrivateKey) -> Client {
        Client { allocation, key }
    }

    /// Returns what another process needs to act as this client.
    pub fn contact(&self) -> Result<Contact, ClientError> {
        Ok(Contact::new(self.allocation.endpoints.first().ok_or(ClientError::Protocol)?.clone(), &self.key))
    }

    /// Returns the attempt and its nodes.
    pub fn allocation(&self) -> &Allocation {
        &self.allocation
    }

    /// Ties the life of a job without a main process to this process.
    pub async fn hold(&self) -> Result<Hold, ClientError> {
        let mut link = self.open(0, Purpose::Hold).await?;
        link.reply().await?;
        Ok(Hold(Some(link)))
    }

    /// Creates a step. If other steps hold the resources, calls `on_wait` and waits.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the step can never fit, and [`ClientError::Ended`] if the attempt ends first.
    pub async fn create(&self, request: StepRequest, on_wait: impl Fn()) -> Result<Step<'_>, ClientError> {
        let mut link = self.open(0, Purpose::Create(request)).await?;
        let is_valid =
            |grant: &Grant| grant.nodes.iter().all(|node| node.index < self.allocation.nodes.len());
        loop {
            match link.reply().await? {
                Reply::Waiting => on_wait(),
                Reply::Granted(grant) if is_valid(&grant) => return Ok(Step { client: self, link, grant }),
                _ => return Err(ClientError::Protocol),
            }
        }
    }

    async fn open(&self, node: usize, purpose: Purpose) -> Result<Link, ClientError> {
        let endpoint = self.allocation.endpoints.get(node).ok_or(ClientError::Protocol)?;
        Link::open(&self.key, endpoint, &Open { sequence: Some(self.allocation.attempt.sequence), purpose })
            .await
    }
}

impl Hold {
    /// Waits until the job is terminated, its first node disconnects, or `lost` resolves. Cancel safe.
    pub async fn revoked(&mut self, lost: impl Future) {
        if let Some(link) = &mut self.0 {
            tokio::select! {
                () = link.connection.reader.closed() => {}
                _ = lost => {}
            }
        }
        self.0 = None;
    }

    /// Ends the job with this result.
    pub async fn end(self, exit: &Exit) -> Result<(), ClientError> {
        self.0.ok_or(ClientError::Ended)?.finish(exit).await
    }
}

impl Step<'_> {
    /// Returns this machine's address on the route to the job's first node.
    pub fn local_address(&self) -> SocketAddr {
        self.link.connection.local_address
    }

    /// Starts the ranks, with one launch for each node of the grant, and returns their worst exit once all have exited.
    /// After an error, the remaining ranks are killed.
    pub async fn run(self, launches: Vec<NodeLaunch>, relay: Relay) -> Result<Exit, ClientError> {
        let links = self.grant.nodes.iter().zip(launches).map(|(node, launch)| async {
            let mut link = self.client.open(node.index, Purpose::Launch(launch)).await?;
            link.reply().await.map(|_| link)
        });
        let grace = Duration::from_secs(self.client.allocation.job.spec.grace_secs.unwrap_or(0));
        let result = relay.run(self.grant.nodes.len(), grace, try_join_all(links)).await?;
        // This fails only if the job has ended, which does not change how the ranks exited.
        let _ = self.link.finish(&result).await;
        Ok(result.exit)
    }
}

/// A connection to a step server.
pub(super) struct Link {
    pub(super) endpoint: String,
    pub(super) connection: Connection,
}

impl Link {
    async fn open(key: &PrivateKey, server: &Endpoint, open: &Open) -> Result<Link, ClientError> {
        let (tls, endpoint) = (&key.connector(&server.key)?, server.address.as_str());
        let connect = async {
            let mut connection =
                tokio::time::timeout(CONNECT_TIMEOUT, Connection::connect(tls, endpoint)).await??;
            connection.writer.send(open).await.map(|()| connection)
        };
        Ok(Link { connection: connect.await.map_err(broken(endpoint))?, endpoint: endpoint.to_owned() })
    }

    async fn reply(&mut self) -> Result<Reply, ClientError> {
        match self.connection.reader.receive().await.map_err(broken(&self.endpoint))? {
            Reply::Ended => Err(ClientError::Ended),
            Reply::Refused(error) => Err(error.into()),
            Reply::Failed(why) => Err(ClientError::Failed(why)),
            reply => Ok(reply),
        }
    }

    async fn finish(mut self, result: &impl Serialize) -> Result<(), ClientError> {
        self.connection.writer.send(result).await.map_err(broken(&self.endpoint))?;
        let reply = tokio::time::timeout(RESULT_TIMEOUT, self.reply()).await;
        reply.map_err(io::Error::from).map_err(broken(&self.endpoint))?.map(drop)
    }
}

pub(super) fn broken(endpoint: &str) -> impl FnOnce(io::Error) -> ClientError {
    move |source| ClientError::Connection { endpoint: endpoint.to_owned(), source }
}
