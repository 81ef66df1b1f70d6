//! The environment variables of a command.

use api::v1::{Environment, environment};

/// The default `PATH` of a container.
pub(crate) const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Whether the system accepts this name and value as an environment variable.
pub(crate) fn is_variable(name: &str, value: &str) -> bool {
    !name.is_empty() && !name.contains(['=', '\0']) && !value.contains('\0')
}

/// The variables of a command with their values, including secrets that have a value. `environment_secret` adds the others.
pub(crate) fn variables(environment: &Environment) -> impl Iterator<Item = (&str, &str)> {
    let named = environment.variables.iter().map(|variable| (variable.name.as_str(), value_of(variable)));
    named.filter_map(|(name, value)| Some((name, value??))).filter(|(name, value)| is_variable(name, value))
}

/// The value of a variable, if it has one. `None` for a secret that is only a reference, or is not valid UTF-8.
fn value_of(variable: &environment::Variable) -> Option<Option<&str>> {
    if variable.r#type != Some(environment::variable::Type::Secret as i32) {
        return Some(variable.value.as_deref());
    }
    let value = variable.secret.as_ref()?.value.as_ref()?;
    std::str::from_utf8(&value.data).ok().map(Some)
}
