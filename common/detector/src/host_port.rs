//! [`HostPort`]: a host and port, kept unresolved because DNS records can change.

use std::fmt;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::str::FromStr;

use crate::DEFAULT_PORT;

/// A hostname or IP address, and a port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    host: String,
    port: u16,
}

/// An error from parsing a `HostPort`.
#[allow(missing_docs)] // The texts describe it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidHostPort {
    #[error("`{0}` has no valid host; use host:port, for example 127.0.0.1:5050")]
    NoHost(String),
    #[error("`{0}` is not a valid port; use host:port, for example 127.0.0.1:5050")]
    NoPort(String),
}

impl HostPort {
    /// The host, without the brackets of an IPv6 address.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The port; never 0.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the socket address if the host is an IP literal. Does no DNS lookup.
    pub fn address(&self) -> Option<SocketAddr> {
        Some(SocketAddr::new(self.host.parse().ok()?, self.port))
    }

    /// Resolves the host with the system resolver, IPv4 addresses first. May block for seconds.
    ///
    /// # Errors
    ///
    /// Fails if the name is unknown or the DNS server does not respond.
    pub fn resolve(&self) -> std::io::Result<Vec<SocketAddr>> {
        let mut addresses: Vec<_> = (self.host.as_str(), self.port).to_socket_addrs()?.collect();
        addresses.sort_by_key(|address| !address.is_ipv4());
        Ok(addresses)
    }
}

impl From<SocketAddr> for HostPort {
    fn from(address: SocketAddr) -> HostPort {
        HostPort { host: address.ip().to_string(), port: address.port() }
    }
}

impl FromStr for HostPort {
    type Err = InvalidHostPort;

    /// The port defaults to 5050. An IPv6 address with a port must be in brackets.
    fn from_str(text: &str) -> Result<HostPort, InvalidHostPort> {
        let text = text.trim();
        let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
        if let Ok(ip) = bare.parse::<IpAddr>() {
            return Ok(HostPort { host: ip.to_string(), port: DEFAULT_PORT });
        }
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) => match port.parse() {
                Ok(port) if port > 0 => (host, port),
                _ => return Err(InvalidHostPort::NoPort(port.to_owned())),
            },
            None => (text, DEFAULT_PORT),
        };
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        if host.is_empty() || host.contains(|c: char| c.is_whitespace() || "/,@".contains(c)) {
            return Err(InvalidHostPort::NoHost(text.to_owned()));
        }
        Ok(HostPort { host: host.to_owned(), port })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_port_is_5050() {
        for (text, shown) in [
            ("m1", "m1:5050"),
            (" 10.0.0.1:99 ", "10.0.0.1:99"),
            ("::1", "[::1]:5050"),
            ("[::1]:99", "[::1]:99"),
            ("[::1]", "[::1]:5050"),
        ] {
            assert_eq!(text.parse::<HostPort>().map(|it| it.to_string()).as_deref(), Ok(shown), "{text}");
        }
    }

    #[test]
    fn invalid_texts_are_refused_with_an_example() {
        for text in ["", ":5050", "m1:http", "m1:0", "m1:70000", "master@m1:5050", "a b:1", "http://m1:5050"]
        {
            let error = text.parse::<HostPort>().unwrap_err().to_string();
            assert!(error.contains("127.0.0.1:5050"), "{text}: {error}");
        }
    }

    #[test]
    fn an_address_needs_no_name_server() {
        assert_eq!("10.0.0.1:99".parse::<HostPort>().unwrap().address(), "10.0.0.1:99".parse().ok());
        assert_eq!("m1:99".parse::<HostPort>().unwrap().address(), None);
    }
}
