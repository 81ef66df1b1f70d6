//! Role names: paths such as `eng/backend`, and the catch-all `*`.

use libprocess::quoted;

/// Why a text is not a role.
#[allow(missing_docs)] // The texts describe it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RoleError {
    #[error("Role name must not be empty")]
    Empty,
    #[error("Role '{}' cannot {what}", quoted(role))]
    Slashes { role: String, what: &'static str },
    #[error("Role '{}' must not have the component '{component}'", quoted(role))]
    Component { role: String, component: String },
    /// It would look like a flag.
    #[error("Role component '{}' is invalid because it starts with a dash", quoted(.0))]
    Minus(String),
    #[error(
        "A role name has at most {MAX_LENGTH} bytes and {MAX_COMPONENTS} components joined by slashes, not {length} and {components}: '{beginning}...'"
    )]
    TooLong { beginning: String, length: usize, components: usize },
    #[error("Role component '{}' is invalid because it contains backspace or whitespace", quoted(.0))]
    Character(String),
}

/// The most bytes a role name has.
pub const MAX_LENGTH: usize = 1024;
/// The most components a role name has. Each allocation visits every level of the tree of roles.
pub const MAX_COMPONENTS: usize = 64;

/// Whether a name keeps to [`MAX_LENGTH`] and [`MAX_COMPONENTS`].
pub fn is_short(role: &str) -> bool {
    role.len() <= MAX_LENGTH && role.split('/').nth(MAX_COMPONENTS).is_none()
}

/// Checks a role name: `*`, or components joined by single slashes, none of them `.`, `..`, `*` or starting
/// with `-`, and no blank, DEL or control character from tab to carriage return.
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

/// Whether `role` lies strictly below `ancestor`: `a/b` below `a`.
pub fn is_below(role: &str, ancestor: &str) -> bool {
    role.strip_prefix(ancestor).is_some_and(|rest| rest.starts_with('/'))
}

/// The roles above one, nearest first: of `a/b/c`, `a/b` and `a`.
pub fn ancestors(role: &str) -> impl Iterator<Item = &str> {
    role.rmatch_indices('/').map(|(at, _)| &role[..at])
}

/// The first component of a role's path: the role that quota is set for.
pub fn top_level(role: &str) -> &str {
    role.split_once('/').map_or(role, |(top_level, _)| top_level)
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
        assert!(is_below("a/b", "a") && is_below("a/b/c", "a"));
        assert!(!is_below("ab", "a") && !is_below("a", "a"));
        assert_eq!(ancestors("a/b/c").collect::<Vec<_>>(), ["a/b", "a"]);
        assert_eq!(ancestors("a").count(), 0);
    }
}
