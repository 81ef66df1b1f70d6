//! The error for an invalid request.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The body of an error response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, thiserror::Error)]
#[error("{message}")]
pub struct Invalid {
    /// The HTTP status code.
    #[serde(skip)]
    pub status: u16,
    /// What went wrong.
    pub message: String,
    /// The invalid fields, each with its errors.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<Problem>,
}

/// The errors of one field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// The field, such as `resources.cpus` in a spec, or `/cpus` in a definition of Marathon's API.
    pub path: String,
    /// What is wrong with it, and what would be right.
    pub errors: Vec<String>,
}

impl Problem {
    /// `path` is a JSON Pointer to the field.
    pub fn new(path: impl Into<String>, error: impl Into<String>) -> Problem {
        Problem { path: path.into(), errors: vec![error.into()] }
    }
}

impl Invalid {
    /// Returns a 400 error for a field that has the wrong type, or is missing.
    pub fn json(path: impl Into<String>, error: impl Into<String>) -> Invalid {
        Invalid { status: 400, message: "Invalid JSON".to_owned(), details: vec![Problem::new(path, error)] }
    }

    /// Returns a 422 error for a field with an invalid value.
    pub fn value(path: impl Into<String>, error: impl Into<String>) -> Invalid {
        Invalid::values(vec![Problem::new(path, error)])
    }

    /// Returns the error for an ID that would name both a service and a group.
    pub fn same_id(id: &super::PathId) -> Invalid {
        let why = format!(
            "Groups and Applications may not have the same identifier. Delete the existing {id}, or choose another id"
        );
        Invalid::value("/id", why)
    }

    /// Returns the error for well-formed JSON with these invalid values.
    pub fn values(details: Vec<Problem>) -> Invalid {
        Invalid { status: 422, message: "Object is not valid".to_owned(), details }
    }

    /// Returns the problems in one line, or else the message.
    pub fn describe(&self) -> String {
        if self.details.is_empty() {
            return self.message.clone();
        }
        let problems = self.details.iter().map(|it| format!("{}: {}", it.path, it.errors.join(", ")));
        problems.collect::<Vec<_>>().join("; ")
    }

    /// Names the fields of a spec as a plan does, for people who have written a Compose file or flags, and no spec.
    #[must_use]
    pub fn with_field_names(mut self) -> Invalid {
        for problem in &mut self.details {
            problem.path = match problem.path.split_once(": /") {
                Some((service, path)) => format!("{service}: {}", field_name(path)),
                None => field_name(&problem.path),
            };
        }
        self
    }

    /// Prefixes all field paths with `outer`.
    pub fn within(mut self, outer: &str) -> Invalid {
        self.details.iter_mut().for_each(|it| it.path = format!("{outer}{}", it.path));
        self
    }
}

/// Returns `network.ports[0]` for `/template/network/ports/0`.
fn field_name(path: &str) -> String {
    let mut name = String::new();
    for part in path.split('/') {
        match part {
            "" | "*" => {}
            "template" | "process" if name.is_empty() => {}
            _ if name.is_empty() => name.push_str(part),
            _ if part.parse::<usize>().is_ok() => name = format!("{name}[{part}]"),
            _ => name = format!("{name}.{part}"),
        }
    }
    if name.is_empty() { "spec".to_owned() } else { name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_named_without_the_layout_of_a_spec() {
        for (path, name) in [
            ("/template/volumes", "volumes"),
            ("/template/network/ports/*/published", "network.ports.published"),
            ("/shop/web: /template/process/env/A", "/shop/web: env.A"),
            ("/template/mounts/0/target", "mounts[0].target"),
        ] {
            assert_eq!(Invalid::value(path, "why").with_field_names().describe(), format!("{name}: why"));
        }
    }
}
