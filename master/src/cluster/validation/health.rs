//! Validates the commands, checks and health checks of tasks.

use libprocess::quoted;
use mesos_api::v1::{CheckInfo, CommandInfo, HealthCheck, check_info, environment, health_check};

/// Why the environment of a `CommandInfo` is invalid. `name` is escaped and truncated for display.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum CommandError {
    #[error("Environment variable '{name}' of type 'VALUE' must have a value set")]
    MissingValue { name: String },
    #[error("Environment variable '{name}' of type 'VALUE' must not have a secret set")]
    UnexpectedSecret { name: String },
    #[error("Environment variable '{name}' of type 'SECRET' must have a secret set")]
    MissingSecret { name: String },
    #[error("Environment variable '{name}' of type 'SECRET' must not have a value set")]
    UnexpectedValue { name: String },
    #[error("Environment variable '{name}' is of an unknown type")]
    UnknownType { name: String },
}

/// Why a `CheckInfo` or a `HealthCheck` is invalid.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum CheckError {
    #[error("CheckInfo must specify 'type'")]
    MissingType,
    #[error("Expecting 'command' to be set for COMMAND check")]
    MissingCommand,
    #[error("{what} in COMMAND check is not specified")]
    MissingCommandValue { what: &'static str },
    #[error("Expecting 'http' to be set for HTTP check")]
    MissingHttp,
    #[error("Expecting 'tcp' to be set for TCP check")]
    MissingTcp,
    #[error("'UNKNOWN' is not a valid check type")]
    UnknownType,
    #[error("HealthCheck must specify 'type'")]
    MissingHealthType,
    #[error("Expecting 'command' to be set for COMMAND health check")]
    MissingHealthCommand,
    #[error("{what} in COMMAND health check is not specified")]
    MissingHealthCommandValue { what: &'static str },
    #[error("Expecting 'http' to be set for HTTP health check")]
    MissingHealthHttp,
    #[error("Unsupported HTTP health check scheme: '{}'; use 'http' or 'https'", quoted(scheme))]
    UnsupportedScheme { scheme: String },
    #[error("Expecting 'tcp' to be set for TCP health check")]
    MissingHealthTcp,
    #[error("'UNKNOWN' is not a valid health check type")]
    UnknownHealthType,
    #[error("The path '{}' of {what} must start with '/'", quoted(path))]
    RelativePath { path: String, what: &'static str },
    #[error("Expecting '{name}' to be non-negative")]
    NegativeDuration { name: &'static str },
    #[error(transparent)]
    Command(#[from] CommandError),
}

/// Validates a command's environment variables.
pub(crate) fn command(command: &CommandInfo) -> Result<(), CommandError> {
    use environment::variable::Type;
    for variable in command.environment.iter().flat_map(|environment| &environment.variables) {
        let name = quoted(&variable.name);
        match variable.r#type() {
            Type::Value if variable.value.is_none() => {
                return Err(CommandError::MissingValue { name: name.to_string() });
            }
            Type::Value if variable.secret.is_some() => {
                return Err(CommandError::UnexpectedSecret { name: name.to_string() });
            }
            Type::Secret if variable.secret.is_none() => {
                return Err(CommandError::MissingSecret { name: name.to_string() });
            }
            Type::Secret if variable.value.is_some() => {
                return Err(CommandError::UnexpectedValue { name: name.to_string() });
            }
            Type::Unknown => return Err(CommandError::UnknownType { name: name.to_string() }),
            Type::Value | Type::Secret => {}
        }
    }
    Ok(())
}

pub(crate) fn check(check: &CheckInfo) -> Result<(), CheckError> {
    use check_info::Type;
    if check.r#type.is_none() {
        return Err(CheckError::MissingType);
    }
    match check.r#type() {
        Type::Command => {
            let part = check.command.as_ref().ok_or(CheckError::MissingCommand)?;
            if part.command.value.is_none() {
                let what = if part.command.shell() { "Shell command" } else { "Executable path" };
                return Err(CheckError::MissingCommandValue { what });
            }
            command(&part.command)?;
        }
        Type::Http => {
            let http = check.http.as_ref().ok_or(CheckError::MissingHttp)?;
            path("HTTP check", http.path.as_deref())?;
        }
        Type::Tcp => {
            check.tcp.as_ref().ok_or(CheckError::MissingTcp)?;
        }
        Type::Unknown => return Err(CheckError::UnknownType),
    }
    not_negative("delay_seconds", check.delay_seconds)?;
    not_negative("interval_seconds", check.interval_seconds)?;
    not_negative("timeout_seconds", check.timeout_seconds)
}

/// Infers the type from the field that is set, because older schedulers omit it.
pub(crate) fn infer_health_check_type(check: &mut HealthCheck) {
    use health_check::Type;
    if check.r#type.is_none() {
        check.r#type = match (&check.command, &check.http) {
            (Some(_), None) => Some(Type::Command.into()),
            (None, Some(_)) => Some(Type::Http.into()),
            _ => None,
        };
    }
}

pub(crate) fn health_check(check: &HealthCheck) -> Result<(), CheckError> {
    use health_check::Type;
    if check.r#type.is_none() {
        return Err(CheckError::MissingHealthType);
    }
    match check.r#type() {
        Type::Command => {
            let part = check.command.as_ref().ok_or(CheckError::MissingHealthCommand)?;
            if part.value.is_none() {
                let what = if part.shell() { "Shell command" } else { "Executable path" };
                return Err(CheckError::MissingHealthCommandValue { what });
            }
            command(part)?;
        }
        Type::Http => {
            let http = check.http.as_ref().ok_or(CheckError::MissingHealthHttp)?;
            if let Some(scheme) = http.scheme.as_deref().filter(|it| !matches!(*it, "http" | "https")) {
                return Err(CheckError::UnsupportedScheme { scheme: scheme.to_string() });
            }
            path("HTTP health check", http.path.as_deref())?;
        }
        Type::Tcp => {
            check.tcp.as_ref().ok_or(CheckError::MissingHealthTcp)?;
        }
        Type::Unknown => return Err(CheckError::UnknownHealthType),
    }
    not_negative("delay_seconds", check.delay_seconds)?;
    not_negative("grace_period_seconds", check.grace_period_seconds)?;
    not_negative("interval_seconds", check.interval_seconds)?;
    not_negative("timeout_seconds", check.timeout_seconds)
}

fn path(what: &'static str, path: Option<&str>) -> Result<(), CheckError> {
    match path {
        Some(path) if !path.starts_with('/') => {
            Err(CheckError::RelativePath { path: path.to_string(), what })
        }
        _ => Ok(()),
    }
}

fn not_negative(name: &'static str, seconds: Option<f64>) -> Result<(), CheckError> {
    match seconds {
        Some(seconds) if seconds.is_nan() || seconds < 0.0 => Err(CheckError::NegativeDuration { name }),
        _ => Ok(()),
    }
}
