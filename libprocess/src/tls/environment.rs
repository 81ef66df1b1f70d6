//! Reads the variables `LIBPROCESS_SSL_*`, which Apache Mesos has defined.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::Tls;
use crate::variable::EnvironmentError;

const PREFIX: &str = "LIBPROCESS_SSL_";
/// The prefix of old versions.
const OLD_PREFIX: &str = "SSL_";

/// Settings that have another effect here than in Apache Mesos, or none, and why.
const WITHOUT_EFFECT: [(&str, &str); 8] = [
    ("ENABLE_SSL_V3", "it is not secure"),
    ("ENABLE_TLS_V1_0", "it is not secure"),
    ("ENABLE_TLS_V1_1", "it is not secure"),
    ("ECDH_CURVES", "the best curve that both sides have is used"),
    ("VERIFICATION_DEPTH", "the length of a chain has a fixed limit"),
    ("VERIFY_DEPTH", "the length of a chain has a fixed limit"),
    ("VERIFY_IPADD", "addresses in certificates always count"),
    ("HOSTNAME_VALIDATION_SCHEME", "a certificate has to name the address, or a host that has it"),
];

/// The variables of TLS, by their names without the prefix.
#[derive(Default)]
pub(crate) struct Variables(BTreeMap<String, Variable>);

struct Variable {
    name: String,
    value: String,
    is_old: bool,
}

impl Variables {
    pub(crate) fn of_this_program() -> Variables {
        let text = |os: std::ffi::OsString| os.to_string_lossy().into_owned();
        let mut variables = Variables::default();
        std::env::vars_os().for_each(|(name, value)| variables.add(&text(name), &text(value)));
        variables
    }

    /// Keeps a variable if it is one of TLS.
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

    /// A boolean, by the first of its names that is set.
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
            let expected = "the path of a file in PEM form, because LIBPROCESS_SSL_ENABLED is true";
            EnvironmentError::new(&format!("{PREFIX}{short}"), "", expected)
        };
        self.text(short).map(PathBuf::from).ok_or_else(missing)
    }

    /// The settings for a node, if TLS is enabled.
    pub(crate) fn tls(&self) -> Result<Option<Tls>, EnvironmentError> {
        if self.switch(&["ENABLED"])? != Some(true) {
            return Ok(None);
        }
        self.change(Tls::unverified(self.path("CERT_FILE")?, self.path("KEY_FILE")?)).map(Some)
    }

    /// Changes the settings as the variables say. The certificate, its key and the authority stay if there are any.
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
        if tls.authority.is_none() {
            tls.authority = self.text("CA_FILE").or_else(|| self.text("CA_DIR")).map(PathBuf::from);
        }
        if let Some(ciphers) = self.text("CIPHERS") {
            tls.ciphers = Some(ciphers.to_owned());
        }
        for (name, why) in WITHOUT_EFFECT {
            if let Some(variable) = self.0.get(name).filter(|it| !it.is_old && !is_default(&it.value)) {
                tracing::warn!(variable = variable.name, why, "a variable has no effect");
            }
        }
        Ok(tls)
    }
}

fn is_default(value: &str) -> bool {
    matches!(value, "" | "false" | "0" | "auto")
}

impl Tls {
    /// Reads the variables `LIBPROCESS_SSL_*` of this program. `None` unless `LIBPROCESS_SSL_ENABLED` is true. See
    /// [`NodeBuilder::from_env`](crate::NodeBuilder::from_env).
    ///
    /// # Errors
    /// Names the invalid variable.
    pub fn from_env() -> Result<Option<Tls>, EnvironmentError> {
        Variables::of_this_program().tls()
    }

    /// Changes these settings as the variables say, except for the files that they name already.
    ///
    /// # Errors
    /// Names the invalid variable.
    pub fn with_env(self) -> Result<Tls, EnvironmentError> {
        Variables::of_this_program().change(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tls(variables: &[(&str, &str)]) -> Result<Option<Tls>, String> {
        let mut all = Variables::default();
        variables.iter().for_each(|(name, value)| all.add(name, value));
        all.tls().map_err(|error| error.to_string())
    }

    #[test]
    fn new_names_win_over_old_ones_and_nothing_counts_unless_enabled() {
        let files =
            [("LIBPROCESS_SSL_CERT_FILE", "/new"), ("SSL_CERT_FILE", "/old"), ("ssl_key_file", "/key")];
        assert_eq!(tls(&files), Ok(None));
        let mut enabled = files.to_vec();
        enabled.extend([("LIBPROCESS_SSL_ENABLED", "1"), ("LIBPROCESS_SSL_REQUIRE_CERT", "true")]);
        let found = tls(&enabled).unwrap().unwrap();
        assert_eq!((found.certificate, found.key), (PathBuf::from("/new"), PathBuf::from("/key")));
        assert!(found.require_client_certificate && !found.verify && !found.support_downgrade);
    }

    #[test]
    fn an_error_names_the_variable() {
        let enabled = ("LIBPROCESS_SSL_ENABLED", "true");
        assert!(tls(&[enabled]).unwrap_err().starts_with("LIBPROCESS_SSL_CERT_FILE"));
        let wrong = [("LIBPROCESS_SSL_ENABLED", "on")];
        assert_eq!(tls(&wrong).unwrap_err(), "LIBPROCESS_SSL_ENABLED is `on`; it must be `true` or `false`");
    }
}
