//! Reads the `LIBPROCESS_SSL_*` environment variables defined by Apache Mesos.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::Tls;
use crate::base::variable::EnvironmentError;

const PREFIX: &str = "LIBPROCESS_SSL_";
/// The legacy prefix.
const OLD_PREFIX: &str = "SSL_";

/// Apache Mesos settings that are ignored here, with the reason.
const IGNORED_VARIABLES: [(&str, &str); 8] = [
    ("ENABLE_SSL_V3", "it is not secure"),
    ("ENABLE_TLS_V1_0", "it is not secure"),
    ("ENABLE_TLS_V1_1", "it is not secure"),
    ("ECDH_CURVES", "the best mutually supported curve is used"),
    ("VERIFICATION_DEPTH", "the length of a chain has a fixed limit"),
    ("VERIFY_DEPTH", "the length of a chain has a fixed limit"),
    ("VERIFY_IPADD", "IP addresses in certificates are always checked"),
    (
        "HOSTNAME_VALIDATION_SCHEME",
        "a certificate must list the IP address, or a hostname that resolves to it",
    ),
];

/// The TLS environment variables, keyed by name without the prefix.
#[derive(Default)]
pub(crate) struct Variables(BTreeMap<String, Variable>);

struct Variable {
    name: String,
    value: String,
    is_old: bool,
}

impl Variables {
    pub(crate) fn from_process_env() -> Variables {
        let text = |os: std::ffi::OsString| os.to_string_lossy().into_owned();
        let mut variables = Variables::default();
        std::env::vars_os().for_each(|(name, value)| variables.add(&text(name), &text(value)));
        variables
    }

    /// Records a variable if it has a TLS prefix.
    pub(crate) fn add(&mut self, name: &str, value: &str) {
        let after = |prefix: &str| {
            let (start, rest) = name.split_at_checked(prefix.len())?;
            start.eq_ignore_ascii_case(prefix).then(|| rest.to_ascii_uppercase())
        };
        let (short, is_old) = match (after(PREFIX), after(OLD_PREFIX)) {
            (Some(short), _) => (short, false),
            (None, Some(short)) => (short, true),
            (None, None) => return,
        };
        let other = self.0.get(&short);
        if is_old && other.is_some() {
            return;
        }
        let variable = Variable { name: name.to_owned(), value: value.trim().to_owned(), is_old };
        self.0.insert(short, variable);
    }

    fn text(&self, short: &str) -> Option<&str> {
        self.0.get(short).map(|variable| variable.value.as_str()).filter(|value| !value.is_empty())
    }

    /// Parses the first of `names` that is set as a boolean.
    fn switch(&self, names: &[&str]) -> Result<Option<bool>, EnvironmentError> {
        let Some(variable) = names.iter().find_map(|name| self.0.get(*name)) else { return Ok(None) };
        match variable.value.as_str() {
            "true" | "1" => Ok(Some(true)),
            "false" | "0" => Ok(Some(false)),
            _ => Err(EnvironmentError::new(&variable.name, &variable.value, "`true` or `false`")),
        }
    }

    fn path(&self, short: &str) -> Result<PathBuf, EnvironmentError> {
        let missing = || {
            let expected = "the path of a PEM file, because LIBPROCESS_SSL_ENABLED is true";
            EnvironmentError::new(&format!("{PREFIX}{short}"), "", expected)
        };
        self.text(short).map(PathBuf::from).ok_or_else(missing)
    }

    /// The settings for a node, if TLS is enabled.
    pub(crate) fn tls(&self) -> Result<Option<Tls>, EnvironmentError> {
        if self.switch(&["ENABLED"])? != Some(true) {
            return Ok(None);
        }
        // A client needs only the CA. The legacy `SSL_CERT_FILE` does not count, since OpenSSL also reads it.
        if self.text("KEY_FILE").is_none() && self.0.get("CERT_FILE").is_none_or(|it| it.is_old) {
            if let Some(ca) = self.text("CA_FILE") {
                return self.change(Tls::anonymous(Some(ca.into()))).map(Some);
            }
            let expected = "the path of a PEM file, because LIBPROCESS_SSL_ENABLED is true; \
                            a client without a certificate sets LIBPROCESS_SSL_CA_FILE instead";
            return Err(EnvironmentError::new(&format!("{PREFIX}CERT_FILE"), "", expected));
        }
        self.change(Tls::unverified(self.path("CERT_FILE")?, self.path("KEY_FILE")?)).map(Some)
    }

    /// Applies the variables to `tls`. An already configured certificate, key or CA is kept.
    fn change(&self, mut tls: Tls) -> Result<Tls, EnvironmentError> {
        let switches = [
            (&mut tls.verify, &["VERIFY_SERVER_CERT", "VERIFY_CERT"][..]),
            (&mut tls.require_client_certificate, &["REQUIRE_CLIENT_CERT", "REQUIRE_CERT"]),
            (&mut tls.support_downgrade, &["SUPPORT_DOWNGRADE"]),
            (&mut tls.tls_1_2, &["ENABLE_TLS_V1_2"]),
            (&mut tls.tls_1_3, &["ENABLE_TLS_V1_3"]),
        ];
        for (setting, names) in switches {
            if let Some(value) = self.switch(names)? {
                *setting = value;
            }
        }
        if tls.ca.is_none() {
            tls.ca = self.text("CA_FILE").or_else(|| self.text("CA_DIR")).map(PathBuf::from);
        }
        if let Some(ciphers) = self.text("CIPHERS") {
            tls.ciphers = Some(ciphers.to_owned());
        }
        for (name, why) in IGNORED_VARIABLES {
            if let Some(variable) = self.0.get(name).filter(|it| !it.is_old && !is_default(&it.value)) {
                tracing::warn!(variable = variable.name, why, "ignoring an environment variable");
            }
        }
        Ok(tls)
    }
}

fn is_default(value: &str) -> bool {
    matches!(value, "" | "false" | "0" | "auto")
}

impl Tls {
    /// Reads the `LIBPROCESS_SSL_*` environment variables. Returns `None` unless `LIBPROCESS_SSL_ENABLED` is
    /// true. See [`NodeBuilder::from_env`](crate::NodeBuilder::from_env).
    ///
    /// # Errors
    ///
    /// Fails if a variable is invalid, or if the certificate or key variable is missing.
    pub fn from_env() -> Result<Option<Tls>, EnvironmentError> {
        Variables::from_process_env().tls()
    }

    /// Overrides these settings from the `LIBPROCESS_SSL_*` variables, except for files that are already
    /// configured.
    ///
    /// # Errors
    ///
    /// Fails if a variable is invalid.
    pub fn with_env(self) -> Result<Tls, EnvironmentError> {
        Variables::from_process_env().change(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tls(variables: &[(&str, &str)]) -> Result<Option<Tls>, EnvironmentError> {
        let mut all = Variables::default();
        variables.iter().for_each(|(name, value)| all.add(name, value));
        all.tls()
    }

    #[test]
    fn new_names_win_over_old_ones_and_nothing_counts_unless_enabled() {
        let files =
            [("LIBPROCESS_SSL_CERT_FILE", "/new"), ("SSL_CERT_FILE", "/old"), ("ssl_key_file", "/key")];
        assert_eq!(tls(&files), Ok(None));
        let mut enabled = files.to_vec();
        enabled.extend([("LIBPROCESS_SSL_ENABLED", "1"), ("LIBPROCESS_SSL_REQUIRE_CERT", "true")]);
        let found = tls(&enabled).unwrap().unwrap();
        let identity = found.identity.unwrap();
        assert_eq!((identity.certificate, identity.key), (PathBuf::from("/new"), PathBuf::from("/key")));
        assert!(found.require_client_certificate && !found.verify && !found.support_downgrade);
    }

    #[test]
    fn a_ca_alone_configures_a_client_that_verifies_servers() {
        let found =
            tls(&[("LIBPROCESS_SSL_ENABLED", "1"), ("LIBPROCESS_SSL_CA_FILE", "/ca")]).unwrap().unwrap();
        assert_eq!((found.identity, found.verify), (None, true));
    }

    #[test]
    fn an_error_names_the_variable() {
        let enabled = ("LIBPROCESS_SSL_ENABLED", "true");
        assert!(tls(&[enabled]).unwrap_err().to_string().starts_with("LIBPROCESS_SSL_CERT_FILE"));
        assert!(tls(&[enabled]).unwrap_err().to_string().contains("sets LIBPROCESS_SSL_CA_FILE instead"));
        let wrong = [("LIBPROCESS_SSL_ENABLED", "on")];
        assert_eq!(
            tls(&wrong).unwrap_err().to_string(),
            "LIBPROCESS_SSL_ENABLED is `on`; it must be `true` or `false`"
        );
    }
}
