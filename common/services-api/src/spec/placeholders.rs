//! The placeholders that Swarm replaces for each instance, such as `{{.Task.Slot}}`.
//!
//! See "Create services using templates" in Docker's manual. Other text between braces stays as it is, because programs have
//! templates of their own.

use libprocess::quoted;

/// A value that differs between instances or services.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placeholder {
    /// The service's ID with dashes, such as `eng-shop-web`.
    ServiceId,
    /// Its stack and its name, such as `shop_web`.
    ServiceName,
    /// The ID of the agent.
    NodeId,
    /// The hostname of the agent.
    NodeHostname,
    /// Letters and digits that no other instance has.
    TaskId,
    /// The service's name, the slot and the task's ID, with dots between them.
    TaskName,
    /// A number from 1, which a replacement inherits. In a global service, the ID of the agent.
    TaskSlot,
}

const NAMES: [(&str, Placeholder); 7] = [
    (".Service.ID", Placeholder::ServiceId),
    (".Service.Name", Placeholder::ServiceName),
    (".Node.ID", Placeholder::NodeId),
    (".Node.Hostname", Placeholder::NodeHostname),
    (".Task.ID", Placeholder::TaskId),
    (".Task.Name", Placeholder::TaskName),
    (".Task.Slot", Placeholder::TaskSlot),
];
/// An expression that mentions one of these is meant for Swarm.
const OBJECTS: [&str; 3] = [".Service.", ".Node.", ".Task."];

/// An expression that Swarm would evaluate, and that is no [`Placeholder`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{{{{{}}}}}` is not supported; the placeholders are {}",
    quoted(.0),
    NAMES.map(|(name, _)| format!("{{{{{name}}}}}")).join(", ")
)]
pub struct UnknownPlaceholder(String);

/// Replaces each placeholder in `text` by its `value`.
///
/// # Errors
/// The text has another expression of Swarm.
pub fn expand(
    text: &str,
    mut value: impl FnMut(Placeholder) -> String,
) -> Result<String, UnknownPlaceholder> {
    let mut expanded = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("{{")
        && let Some((expression, after)) = after.split_once("}}")
    {
        expanded += before;
        match NAMES.iter().find(|(name, _)| *name == expression.trim()) {
            Some((_, placeholder)) => expanded += &value(*placeholder),
            None if OBJECTS.iter().any(|object| expression.contains(object)) => {
                return Err(UnknownPlaceholder(expression.to_owned()));
            }
            None => expanded.extend(["{{", expression, "}}"]),
        }
        rest = after;
    }
    Ok(expanded + rest)
}

/// Returns whether `text` has a placeholder.
///
/// # Errors
/// As for [`expand`].
pub fn are_in(text: &str) -> Result<bool, UnknownPlaceholder> {
    Ok(expand(text, |_| String::new())?.len() < text.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_expressions_of_swarm_are_replaced_or_refused() {
        let expanded = |text| expand(text, |placeholder| format!("{placeholder:?}"));
        assert_eq!(expanded("{{.Node.Hostname}}-{{ .Task.Slot }}").unwrap(), "NodeHostname-TaskSlot");
        for text in ["{{ .Name }} and {{user}}", "{{.Task.Slot", "}}{{"] {
            assert_eq!(expanded(text).unwrap(), text);
            assert_eq!(are_in(text), Ok(false));
        }
        let error = expanded("{{index .Service.Labels 1}}").unwrap_err().to_string();
        assert!(error.starts_with("`{{index .Service.Labels 1}}` is not supported"), "{error}");
    }
}
