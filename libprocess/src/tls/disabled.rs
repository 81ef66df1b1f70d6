//! Replaces the `tls` module when the `tls` feature is off.
//!
//! Its types have no values, so a node cannot be configured with TLS, and the server and the transport need no `cfg`.
//! An environment that asks for TLS is an error: the node never falls back to plain text.

mod socket;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use actix_rt::ArbiterHandle;
pub(crate) use socket::Socket;
use tokio::net::TcpStream;

use crate::base::variable::EnvironmentError;
use crate::net::Address;

/// TLS settings. Cannot be constructed without the `tls` feature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls(!);

impl Tls {
    /// Returns `None`, because the `tls` feature is off.
    ///
    /// # Errors
    /// If a `LIBPROCESS_SSL_*` variable, or the legacy `SSL_ENABLED`, has a value other than empty, `false` or `0`.
    pub fn from_env() -> Result<Option<Tls>, EnvironmentError> {
        let mut variables = Variables::default();
        for (name, value) in std::env::vars_os() {
            variables.add(&name.to_string_lossy(), &value.to_string_lossy());
        }
        variables.tls()
    }
}

/// A TLS configuration error. Never occurs without the `tls` feature.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(!);

/// The error for the first environment variable that asks for TLS.
#[derive(Default)]
pub(crate) struct Variables(Option<EnvironmentError>);

impl Variables {
    pub(crate) fn add(&mut self, name: &str, value: &str) {
        let upper = name.to_ascii_uppercase();
        // Not the whole legacy prefix `SSL_`: OpenSSL's `SSL_CERT_FILE` is set on many machines.
        let is_tls = upper.starts_with("LIBPROCESS_SSL_") || upper == "SSL_ENABLED";
        if is_tls && !matches!(value.trim(), "" | "false" | "0") {
            let expected = "unset, because this program was built without the `tls` feature";
            self.0.get_or_insert_with(|| EnvironmentError::new(name, value, expected));
        }
    }

    pub(crate) fn tls(self) -> Result<Option<Tls>, EnvironmentError> {
        self.0.map_or(Ok(None), Err)
    }
}

pub(crate) struct TlsContext(!);

impl TlsContext {
    pub(crate) fn start(settings: Tls, _: bool, _: &ArbiterHandle) -> Result<Arc<TlsContext>, TlsError> {
        match settings.0 {}
    }

    pub(crate) async fn accept(&self, _: TcpStream) -> io::Result<Socket> {
        match self.0 {}
    }

    pub(crate) async fn connect(&self, _: TcpStream, _: Address) -> io::Result<Option<Socket>> {
        match self.0 {}
    }

    pub(crate) fn record_plaintext_peer(&self, _: Address, _: IpAddr) {
        match self.0 {}
    }

    pub(crate) fn record_tls_peer(&self, _: Address) {
        match self.0 {}
    }
}

pub(crate) struct CertificateSubject {
    pub(crate) name: Option<String>,
}

impl CertificateSubject {
    pub(crate) fn of(_certificate: &[u8]) -> Option<CertificateSubject> {
        None
    }
}

pub(crate) fn explain(error: &io::Error) -> String {
    error.to_string()
}

pub(crate) fn is_tls_error(_: &io::Error) -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tls(name: &str, value: &str) -> Result<Option<Tls>, EnvironmentError> {
        let mut variables = Variables::default();
        variables.add(name, value);
        variables.tls()
    }

    #[test]
    fn variables_that_ask_for_tls_are_errors() {
        for name in ["LIBPROCESS_SSL_ENABLED", "libprocess_ssl_require_cert", "SSL_ENABLED"] {
            assert!(tls(name, "true").is_err(), "{name}");
        }
    }

    #[test]
    fn disabled_tls_and_openssl_variables_are_accepted() {
        assert_eq!(tls("LIBPROCESS_SSL_ENABLED", "false"), Ok(None));
        assert_eq!(tls("SSL_CERT_FILE", "/etc/ssl/cert.pem"), Ok(None));
    }
}
