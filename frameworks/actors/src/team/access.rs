//! How a process reaches the masters and the actors of its team: with the user's `mesos login`, or with the key of a service.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use libprocess::{Node, Tls};
use mesos_api::actors::{ACCESS_VARIABLE, Access, KEY_VARIABLE, NO_TEAM, SERVICE_VARIABLE, TeamKey, team_of};
use mesos_api::store::StoreError;
use mesos_auth::{Account, AccountToken};
use mesos_driver::contexts::{self, Config};
use mesos_driver::store::MastersStore;
use mesos_driver::{Masters, bind_node_with};

use crate::error::ConnectError;
use crate::key::{MemoryFile, SharedKey};

const MASTER_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Where `mesos local` listens, and where the CLI looks without a context.
const DEFAULT_MASTER: &str = "127.0.0.1:5050";

pub(super) struct TeamAccess {
    pub(super) masters: Masters,
    /// The team, or [`NO_TEAM`].
    pub(super) team: String,
    pub(super) key: SharedKey,
    /// The team's entries.
    pub(super) store: Arc<MastersStore>,
    /// The node that talks to the masters.
    pub(super) masters_node: Node,
    /// In a service, the address of its machine.
    pub(super) ip: Option<IpAddr>,
}

impl TeamAccess {
    /// Returns `None` unless this is a service that has its team's key.
    pub(super) fn of_service() -> Result<Option<TeamAccess>, ConnectError> {
        let Ok(secret) = std::env::var(KEY_VARIABLE) else { return Ok(None) };
        let access =
            std::env::var(ACCESS_VARIABLE).ok().and_then(|access| serde_json::from_str(&access).ok());
        let Access { masters, ca, role, ip } = access.ok_or(ConnectError::NoService)?;
        let service = std::env::var(SERVICE_VARIABLE).unwrap_or_default();
        // Only a cluster from `mesos init` has a CA, and teams.
        let team = if ca.is_some() { team_of(&service, &role) } else { None };
        let team = team.unwrap_or(NO_TEAM).to_owned();

        let masters: Masters = masters.parse()?;
        let ca = ca.as_deref().map(MemoryFile::new).transpose().map_err(ConnectError::Key)?;
        let tls = ca.as_ref().map(|ca| Tls { reload: false, ..Tls::anonymous(Some(ca.path().into())) });
        let masters_node = bind_node_with(&masters, Node::builder().tls(tls).without_built_ins())?;
        let store =
            MastersStore::connect(&masters_node, masters.clone(), None)?.of_team(&team, Some(&secret));
        let key = SharedKey::of_team(&secret).map_err(ConnectError::Key)?;
        Ok(Some(TeamAccess { masters, team, key, store, masters_node, ip }))
    }

    /// Uses the current context of the `mesos` command. `team` defaults to the account's.
    pub(super) fn of_login(team: Option<&str>) -> Result<TeamAccess, ConnectError> {
        let mut config = Config::read()?;
        let context = config.context.and_then(|name| config.contexts.remove(&name));
        let context = context.unwrap_or_else(|| contexts::Cluster::at(DEFAULT_MASTER.to_owned()));
        let mut masters: Masters = context.master.parse()?;
        let mut tls = None;
        if let Some(keys) = &context.keys {
            masters = contexts::known_masters(keys, &masters);
            tls = Some(Tls::anonymous(Some(keys.join("authority.crt"))));
        }
        let account = context.token_file.as_deref().map(read_token).transpose()?;
        let masters_node = bind_node_with(&masters, Node::builder().tls(tls).without_built_ins())?;
        let store = MastersStore::connect(&masters_node, masters.clone(), account)?;
        let TeamKey { team, key, .. } = fetch_key(&store, team, &masters_node)
            .inspect_err(|_| masters_node.shutdown().on_complete(drop))?;
        let key = SharedKey::of_team(&key).map_err(ConnectError::Key)?;
        Ok(TeamAccess { masters, store: store.of_team(&team, None), team, key, masters_node, ip: None })
    }
}

fn read_token(file: &Path) -> Result<Account, ConnectError> {
    let invalid = |why: String| ConnectError::Login(format!("`{}`: {why}", file.display()));
    let text = std::fs::read_to_string(file).map_err(|error| invalid(error.to_string()))?;
    let token = AccountToken::parse(text.trim())
        .ok_or_else(|| invalid("this is not the token of an account".to_owned()))?;
    Ok(Account::new(token.account, text.trim()))
}

#[expect(clippy::disallowed_methods, reason = "a constructor blocks, and is not an actor")]
fn fetch_key(store: &MastersStore, team: Option<&str>, node: &Node) -> Result<TeamKey, ConnectError> {
    let deadline = node.clock().now() + MASTER_TIMEOUT;
    loop {
        let why = match store.team_key(team).wait(MASTER_TIMEOUT) {
            Ok(Ok(key)) => return Ok(key),
            Ok(Err(StoreError::Unavailable(why))) => why,
            Ok(Err(refused)) => return Err(ConnectError::Login(refused.to_string())),
            Err(error) => error.to_string(),
        };
        if node.clock().now() >= deadline {
            return Err(ConnectError::Login(format!(
                "{why}; sign in with `mesos login`, or start `mesos local`"
            )));
        }
        std::thread::sleep(RETRY_DELAY);
    }
}
