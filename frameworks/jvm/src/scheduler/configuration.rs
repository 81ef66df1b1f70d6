//! The constructor arguments of a `MesosSchedulerDriver`.

use jni::errors::Error as JavaError;
use jni::objects::JObject;
use jni::{Env, jni_sig, jni_str};
use mesos_api::v1::{Credential, FrameworkInfo};
use mesos_auth::Account;
use mesos_driver::{Masters, SchedulerOptions};

use crate::driver::ConnectError;
use crate::java::{self, Result};

/// The environment variable for the maximum initial registration backoff, as in Apache's driver.
const BACKOFF: &str = "MESOS_REGISTRATION_BACKOFF_FACTOR";

pub(super) struct Configuration {
    pub(super) framework: FrameworkInfo,
    master: String,
    pub(super) implicit_acknowledgements: bool,
    credential: Option<Credential>,
    suppressed_roles: Vec<String>,
}

impl Configuration {
    /// Reads the fields of the Java object.
    pub(super) fn read(env: &mut Env<'_>, driver: &JObject<'_>) -> Result<Configuration> {
        let framework = env.get_field(
            driver,
            jni_str!("framework"),
            jni_sig!("Lorg/apache/mesos/Protos$FrameworkInfo;"),
        )?;
        let framework = java::read(env, &framework.into_object()?)?;
        let master = env.get_field(driver, jni_str!("master"), jni_sig!("Ljava/lang/String;"))?;
        let master = java::read_string(env, master.into_object()?)?;

        // These fields were added in Mesos 0.22, 0.15 and 1.9, so older jars lack them.
        let field = env.get_field(driver, jni_str!("implicitAcknowledgements"), jni_sig!("Z"));
        let implicit_acknowledgements = if_present(field)?.map_or(Ok(true), |value| value.into_bool())?;
        let field =
            env.get_field(driver, jni_str!("credential"), jni_sig!("Lorg/apache/mesos/Protos$Credential;"));
        let credential = match if_present(field)? {
            Some(credential) => java::read_optional(env, &credential.into_object()?)?,
            None => None,
        };
        let field = env.get_field(driver, jni_str!("suppressedRoles"), jni_sig!("Ljava/util/Collection;"));
        let roles = if_present(field)?.map_or(Ok(JObject::null()), |roles| roles.into_object())?;
        let suppressed_roles = if roles.is_null() { vec![] } else { java::read_strings(env, &roles)? };

        let framework = with_defaults(framework);
        Ok(Configuration { framework, master, implicit_acknowledgements, credential, suppressed_roles })
    }

    /// Parses the master address. The error is the message for the `error` callback.
    pub(super) fn masters(&self) -> std::result::Result<Masters, ConnectError> {
        let master = self.master.trim();
        if master == "local" {
            return Err(ConnectError::LocalMaster { master: self.master.clone() });
        }
        // Marathon may be configured with a URL.
        let address = master.strip_prefix("http://").or_else(|| master.strip_prefix("https://"));
        let master = address.map_or(master, |address| address.trim_end_matches('/'));
        master
            .parse::<Masters>()
            .map_err(|source| ConnectError::InvalidMaster { master: self.master.clone(), source })
    }

    pub(super) fn options(&self) -> std::result::Result<SchedulerOptions, ConnectError> {
        let mut options = SchedulerOptions {
            // The callback thread acknowledges instead, because the actor's handler returns before the Java
            // callback does.
            implicit_acknowledgements: false,
            suppressed_roles: self.suppressed_roles.clone(),
            ..SchedulerOptions::default()
        };
        if let Ok(backoff) = std::env::var(BACKOFF) {
            options.registration_backoff = mesos_api::duration::parse(&backoff)
                .map_err(|_| ConnectError::InvalidBackoff { variable: BACKOFF, backoff: backoff.clone() })?;
        }
        if let Some(Credential { principal, secret }) = &self.credential {
            let secret = secret.as_deref().filter(|secret| !secret.is_empty());
            let secret =
                secret.ok_or_else(|| ConnectError::MissingSecret { principal: principal.clone() })?;
            options.account = Some(Account::new(principal, secret));
        }
        Ok(options)
    }
}

/// `None` if the class has no such field.
fn if_present<T>(field: std::result::Result<T, JavaError>) -> Result<Option<T>> {
    match field {
        Ok(value) => Ok(Some(value)),
        Err(JavaError::FieldNotFound { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Defaults an empty user to the current user, and an empty hostname to the local hostname.
pub(super) fn with_defaults(mut framework: FrameworkInfo) -> FrameworkInfo {
    if framework.user.is_empty() {
        framework.user = mesos_driver::user();
    }
    if framework.hostname().is_empty() {
        framework.hostname = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
    }
    framework
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(master: &str) -> Configuration {
        Configuration {
            framework: FrameworkInfo::default(),
            master: master.to_owned(),
            implicit_acknowledgements: true,
            credential: None,
            suppressed_roles: vec![],
        }
    }

    #[test]
    fn masters_are_named_as_for_apaches_driver() {
        for (text, masters) in [
            ("127.0.0.1:5050", "127.0.0.1:5050"),
            ("http://m1:5050/", "m1:5050"),
            ("master@127.0.0.1:5050", "master@127.0.0.1:5050"),
            ("m1:5050,m2:5050", "m1:5050,m2:5050"),
        ] {
            assert_eq!(of(text).masters().unwrap().to_string(), masters);
        }
        for text in ["", "local", "file://relative"] {
            let why = of(text).masters().unwrap_err().to_string();
            assert!(why.starts_with(&format!("Failed to create a master detector for '{text}': ")), "{why}");
        }
    }

    #[test]
    fn a_credential_needs_a_secret() {
        let mut configuration = of("m1");
        configuration.credential = Some(Credential { principal: "p".into(), secret: None });
        let error = configuration.options().unwrap_err().to_string();
        assert!(error.contains("`p`"), "{error:?}");
        configuration.credential = Some(Credential { principal: "p".into(), secret: Some("s".into()) });
        assert_eq!(configuration.options().unwrap().account, Some(Account::new("p", "s")));
    }
}
