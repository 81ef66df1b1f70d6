//! `zk://user:password@z1:2181,z2:2181/mesos`.

use std::fmt;
use std::str::FromStr;

use serde::{Serialize, Serializer};

use crate::HostPort;

const EXAMPLE: &str = "zk://z1:2181,z2:2181,z3:2181/mesos";

/// Where masters announce who leads: the servers of a ZooKeeper, and a path there. It is shown without the password.
#[derive(Clone, PartialEq, Eq)]
pub struct Address {
    servers: Vec<HostPort>,
    path: String,
    /// `user:password`.
    account: Option<String>,
}

/// Why a text is no address in ZooKeeper. The texts do not repeat it, as it may have a password.
#[allow(missing_docs)] // The texts describe it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAddress {
    #[error("an address in ZooKeeper begins with zk://, for example {EXAMPLE}")]
    Scheme,
    #[error("the address in ZooKeeper has no path below `/`; write for example {EXAMPLE}")]
    Path,
    #[error("`{0}` is no server of ZooKeeper; name each with its port, for example {EXAMPLE}")]
    Server(String),
    #[error(
        "the account for ZooKeeper is not user:password; write for example zk://user:password@z1:2181/mesos"
    )]
    Account,
}

impl Address {
    /// The servers, at least one.
    pub fn servers(&self) -> &[HostPort] {
        &self.servers
    }

    /// The path of the masters. It begins with `/` and does not end with it.
    pub fn path(&self) -> &str {
        &self.path
    }

    pub(super) fn account(&self) -> Option<&str> {
        self.account.as_deref()
    }
}

impl FromStr for Address {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Address, InvalidAddress> {
        let rest = text.trim().strip_prefix("zk://").ok_or(InvalidAddress::Scheme)?;
        // As for Apache Mesos, a password has no `/`, but may have an `@`.
        let (servers, path) = rest.split_once('/').ok_or(InvalidAddress::Path)?;
        let path = path.strip_suffix('/').unwrap_or(path);
        if path.is_empty() || path.split('/').any(|part| matches!(part, "" | "." | "..")) {
            return Err(InvalidAddress::Path);
        }
        let (account, servers) = match servers.rsplit_once('@') {
            Some((account, _)) if !account.contains(':') => return Err(InvalidAddress::Account),
            Some((account, servers)) => (Some(account.to_owned()), servers),
            None => (None, servers),
        };
        let server = |text: &str| {
            // A lone host would get the port of a master.
            let has_port = text.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
            text.parse().ok().filter(|_| has_port).ok_or_else(|| InvalidAddress::Server(text.to_owned()))
        };
        let servers = servers.split(',').map(|text| server(text.trim())).collect::<Result<_, _>>()?;
        Ok(Address { servers, path: format!("/{path}"), account })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers: Vec<_> = self.servers.iter().map(HostPort::to_string).collect();
        write!(f, "zk://{}{}", servers.join(","), self.path)
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for Address {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_servers_a_path_and_perhaps_an_account() {
        let address: Address = " zk://me:p@ss:word@z1:2181,10.0.0.1:99/a/mesos/ ".parse().unwrap();
        assert_eq!(address.to_string(), "zk://z1:2181,10.0.0.1:99/a/mesos");
        assert_eq!(format!("{address:?}"), address.to_string(), "no password is shown");
        assert_eq!((address.path(), address.account()), ("/a/mesos", Some("me:p@ss:word")));
    }

    #[test]
    fn invalid_addresses_are_refused() {
        let error = |text: &str| text.parse::<Address>().unwrap_err();
        assert_eq!(error("z1:2181/mesos"), InvalidAddress::Scheme);
        for text in ["zk://z1:2181", "zk://z1:2181/", "zk://z1:2181//a", "zk://z1:2181/a/../b"] {
            assert_eq!(error(text), InvalidAddress::Path, "{text}");
        }
        assert_eq!(error("zk://z1/mesos"), InvalidAddress::Server("z1".into()));
        assert_eq!(error("zk://me@z1:2181/mesos"), InvalidAddress::Account);
    }
}
