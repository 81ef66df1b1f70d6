//! The environment variables of a command.

use mesos_api::v1::{Environment, environment};

/// The default `PATH` of a container.
pub const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns the variables of this process that are valid UTF-8.
pub(crate) fn of_this_process() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

/// Returns whether the OS accepts this name and value as an environment variable.
pub fn is_variable(name: &str, value: &str) -> bool {
    !name.is_empty() && !name.contains(['=', '\0']) && !value.contains('\0')
}

/// Returns a command's variables, including secrets that are given by value. The `environment_secret`
/// isolator resolves secret references.
pub fn variables(environment: &Environment) -> impl Iterator<Item = (&str, &str)> {
    let named = environment.variables.iter().map(|variable| (variable.name.as_str(), value_of(variable)));
    named.filter_map(|(name, value)| Some((name, value??))).filter(|(name, value)| is_variable(name, value))
}

/// Returns a variable's optional value. The outer `None` means a secret that is only a reference or is not
/// valid UTF-8.
fn value_of(variable: &environment::Variable) -> Option<Option<&str>> {
    if variable.r#type != Some(environment::variable::Type::Secret as i32) {
        return Some(variable.value.as_deref());
    }
    let value = variable.secret.as_ref()?.value.as_ref()?;
    std::str::from_utf8(&value.data).ok().map(Some)
}
