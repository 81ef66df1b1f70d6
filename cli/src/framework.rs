//! The flags of `mesos pi` and `mesos particles`, and the node and cluster on which a framework runs.

use std::io::IsTerminal;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::mpsc::channel;

use clap::Args;
use detector::Masters;
use frameworks::driver::node_facing_with;
use frameworks::work::Cancel;
use libprocess::Node;

use super::cluster::{Cluster, Plan, Security};
use super::{SHUTDOWN_TIMEOUT, interrupted};
use crate::Mesos;
use crate::client::{self, Client, NO_ACCOUNT};
use crate::flags;
use crate::http::{self, scheme};
use crate::keys;
use crate::refusal::Refusal;

#[derive(Args, Debug, Clone)]
pub(crate) struct FrameworkFlags {
    /// The masters of the cluster: m1:5050,m2:5050,m3:5050, or a file with such a list: file:///etc/mesos/masters. By
    /// default, the command starts a cluster of its own.
    #[arg(long = "master", value_name = "HOST:PORT,…", value_parser = flags::masters)]
    master: Option<Masters>,
    /// The cluster to run on, by its name in `mesos contexts`.
    #[arg(long = "context", value_name = "NAME")]
    context: Option<String>,
    /// The keys of that cluster, if it has some: the directory that `mesos keys init` has made.
    #[arg(long = "keys", value_name = "DIR")]
    keys: Option<PathBuf>,
    /// Your account there, if the cluster wants one: a file with {"principal":"me","secret":"…"}.
    #[arg(long = "credential", value_name = "FILE")]
    credential: Option<PathBuf>,
    /// The lowest level that is logged to stderr.
    #[arg(long = "logging_level", value_name = "LEVEL", default_value = "ERROR", value_parser = flags::LOG_LEVELS)]
    pub(super) logging_level: String,
}

impl FrameworkFlags {
    /// Signs in there. `None` for a cluster of its own, which wants to know nothing. An example must not run on the chosen
    /// context by accident.
    pub(super) fn masters(&self) -> anyhow::Result<Option<Masters>> {
        if self.master.is_none() && self.context.is_none() {
            return Ok(None);
        }
        keys::sign_in(self.keys.as_deref(), self.credential.as_deref())?;
        client::named(self.master.as_ref(), self.context.as_deref())
    }
}

/// Calls `run` with a node for the framework, the masters, and a `Cancel` that Ctrl-C sets. Without `masters` it starts a
/// cluster in this process. Node and cluster have ended when it returns. `shows_page` tells people on a terminal where to look.
pub(super) fn run_framework<T, E: Into<anyhow::Error>>(
    masters: Option<Masters>,
    shows_page: bool,
    run: impl FnOnce(&Node, Masters, &Cancel) -> Result<T, E>,
) -> anyhow::Result<T> {
    let cancel = Cancel::new();
    let cancelled = cancel.clone();
    interrupted()?.settled(move |_| cancelled.cancel());
    let mut cluster = None;
    let (refuse, refused) = channel();
    let masters = match masters {
        Some(masters) => {
            // A driver would try for ever to reach masters that refuse it.
            let (client, cancel) = (Client::of(&masters)?, cancel.clone());
            std::thread::Builder::new().name("keys".to_owned()).spawn(move || {
                if let Err(error) = client.check_access() {
                    let _ = refuse.send(error);
                    cancel.cancel();
                }
            })?;
            masters
        }
        None => {
            let plan = Plan {
                ip: IpAddr::from(Ipv4Addr::LOCALHOST),
                port: 0,
                masters: 1,
                agents: 1,
                work_dir: None,
                resources: None,
                attributes: None,
                restarts: false,
                services: None,
                dns_port: None,
                mesos: Mesos::new(),
                security: Security::None,
                access: Default::default(),
            };
            cluster.insert(Cluster::start(plan)?).masters()?
        }
    };
    if shows_page
        && std::io::stderr().is_terminal()
        && let Ok(client) = Client::of(&masters)
    {
        eprintln!("watch it at {}://{}", scheme(), client.first());
    }
    let node = node_facing_with(&masters, Node::builder().tls(http::tls().cloned()))?;
    let result = run(&node, masters, &cancel);
    let _ = node.shutdown().wait(SHUTDOWN_TIMEOUT);
    result.map_err(|error| refused.try_recv().unwrap_or_else(|_| with_advice(error.into())))
}

/// What to do if the masters want frameworks to prove who they are.
fn with_advice(error: anyhow::Error) -> anyhow::Error {
    let text = format!("{error:#}");
    if text.contains("does not know this account") {
        return Refusal::NotAllowed(text).into();
    }
    if !text.contains("is not authenticated") {
        return error;
    }
    let has_token = http::principal().is_some() && http::account().is_none();
    let why = if has_token { NO_TOKENS } else { NO_ACCOUNT };
    Refusal::NotAllowed(why.to_owned()).into()
}

const NO_TOKENS: &str = "this cluster wants frameworks to prove who they are, which a token cannot: give an account with a secret, as \
                         --credential or in the context (`mesos contexts add --help`)";
