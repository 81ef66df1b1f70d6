//! ZooKeeper URLs: `zk://user:password@z1:2181,z2:2181/mesos`.

use std::fmt;
use std::str::FromStr;

use serde::{Serialize, Serializer};

use crate::HostPort;

const EXAMPLE: &str = "zk://z1:2181,z2:2181,z3:2181/mesos";

/// A ZooKeeper ensemble and the znode under which masters register. `Display`, `Debug` and `Serialize` omit
/// the credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct Address {
    servers: Vec<HostPort>,
    path: String,
    /// Digest credentials, as `user:password`.
    account: Option<String>,
}

/// An error from parsing a `zk://` URL. The messages do not echo the URL, because it may contain a password.
#[allow(missing_docs)] // The texts describe it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAddress {
    #[error("a ZooKeeper URL must begin with zk://, for example {EXAMPLE}")]
    Scheme,
    #[error("the ZooKeeper URL needs a path below `/`, for example {EXAMPLE}")]
    Path,
    #[error("`{0}` is not a ZooKeeper server; use host:port, for example {EXAMPLE}")]
    Server(String),
    #[error("ZooKeeper credentials must be user:password, for example zk://user:password@z1:2181/mesos")]
    Account,
}

impl Address {
    /// Returns the ensemble's servers. Never empty.
    pub fn servers(&self) -> &[HostPort] {
        &self.servers
    }

    /// Returns the path of the masters' parent znode, with a leading `/` and no trailing `/`.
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
        // As in Apache Mesos, a password may contain `@` but not `/`.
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
            // Require the port; `HostPort` would otherwise default to the master port.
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
