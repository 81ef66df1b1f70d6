//! Role names: paths such as `eng/backend`, and the catch-all `*`.

use libprocess::quoted;

/// The reason a role name is invalid.
#[allow(missing_docs)] // The error messages document the variants.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RoleError {
    #[error("Role name must not be empty")]
    Empty,
    #[error("Role '{}' cannot {what}", quoted(role))]
    Slashes { role: String, what: &'static str },
    #[error("Role '{}' must not have the component '{component}'", quoted(role))]
    Component { role: String, component: String },
    /// A component starts with a dash and could be mistaken for a flag.
    #[error("Role component '{}' is invalid because it starts with a dash", quoted(.0))]
    Minus(String),
    #[error(
        "A role name has at most {MAX_LENGTH} bytes and {MAX_COMPONENTS} components joined by slashes, not {length} and {components}: '{beginning}...'"
    )]
    TooLong { beginning: String, length: usize, components: usize },
    #[error("Role component '{}' is invalid because it contains backspace or whitespace", quoted(.0))]
    Character(String),
}

/// Maximum length of a role name, in bytes.
pub const MAX_LENGTH: usize = 1024;
/// Maximum number of components in a role name. Each allocation visits every level of the role tree.
pub const MAX_COMPONENTS: usize = 64;

/// Returns true if the name is within [`MAX_LENGTH`] and [`MAX_COMPONENTS`].
pub fn is_short(role: &str) -> bool {
    role.len() <= MAX_LENGTH && role.split('/').nth(MAX_COMPONENTS).is_none()
}

/// Validates a role name, which is either `*` or components joined by single slashes.
///
/// # Errors
///
/// Fails if the name is empty or too long, or if a component is empty, is `.`, `..` or `*`, starts with `-`,
/// or contains a space, DEL or a control character from tab to carriage return.
pub fn validate(role: &str) -> Result<(), RoleError> {
    if role == "*" {
        return Ok(());
    }
    if role.is_empty() {
        return Err(RoleError::Empty);
    }
    if !is_short(role) {
        return Err(RoleError::TooLong {
            beginning: role.chars().take(40).collect(),
            length: role.len(),
            components: role.split('/').count(),
        });
    }
    let slashes = [
        (role.starts_with('/'), "start with a slash"),
        (role.ends_with('/'), "end with a slash"),
        (role.contains("//"), "contain two adjacent slashes"),
    ];
    if let Some((_, what)) = slashes.into_iter().find(|(is_wrong, _)| *is_wrong) {
        return Err(RoleError::Slashes { role: role.into(), what });
    }
    for component in role.split('/') {
        if component.contains(|c: char| matches!(c, '\t'..='\r' | ' ' | '\x7f')) {
            return Err(RoleError::Character(component.into()));
        }
        match component {
            "." | ".." | "*" => {
                return Err(RoleError::Component { role: role.into(), component: component.into() });
            }
            it if it.starts_with('-') => return Err(RoleError::Minus(it.into())),
            _ => {}
        }
    }
    Ok(())
}

/// Returns true if `role` is a strict descendant of `ancestor`, as `a/b` is of `a`.
pub fn is_below(role: &str, ancestor: &str) -> bool {
    role.strip_prefix(ancestor).is_some_and(|rest| rest.starts_with('/'))
}

/// Returns a role's ancestors, nearest first: `a/b/c` yields `a/b`, then `a`.
pub fn ancestors(role: &str) -> impl Iterator<Item = &str> {
    role.rmatch_indices('/').map(|(at, _)| &role[..at])
}

/// Returns the first component of a role's path, which is the role that quota is set on.
pub fn top_level(role: &str) -> &str {
    role.split_once('/').map_or(role, |(top_level, _)| top_level)
}

/// Returns the role's ancestors from the top, and the role: `a`, `a/b`, `a/b/c`.
pub fn lineage(role: &str) -> impl Iterator<Item = &str> {
    role.match_indices('/').map(|(at, _)| &role[..at]).chain([role])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_and_invalid_roles() {
        for good in ["*", "a", "a/b/c", "web-1", "a.b", "a-", "...", "é", "a*"] {
            assert_eq!(validate(good), Ok(()), "{good:?}");
        }
        for bad in [
            "", "/", "/a", "a/", "a//b", ".", "..", "a/..", "a/*", "*/a", "-a", "a/-b", "a b", "a\tb", "\x7f",
        ] {
            assert!(validate(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn roles_form_a_tree() {
        assert!(is_below("a/b", "a"));
        assert!(is_below("a/b/c", "a"));
        assert!(!is_below("ab", "a"));
        assert!(!is_below("a", "a"));
        assert_eq!(ancestors("a/b/c").collect::<Vec<_>>(), ["a/b", "a"]);
        assert_eq!(ancestors("a").count(), 0);
    }
}
