//! IDs of services and stacks: paths such as `/shop/web`.

use std::fmt;

use libprocess::quoted;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Invalid;

/// The absolute path of a service, or of a group of services such as a stack. Only the root's ID has a trailing `/`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
pub struct PathId(String);

/// Why a text is not an ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum PathIdError {
    #[error("`{}` must fully match regular expression '^(([a-z0-9]|[a-z0-9][a-z0-9\\-]*[a-z0-9])\\.)*([a-z0-9]|[a-z0-9][a-z0-9\\-]*[a-z0-9])|(\\.|\\.\\.)$'", quoted(.part))]
    InvalidSegment { part: String },
}

impl PathId {
    /// Limited because task IDs contain the ID and are used as directory names.
    pub(crate) const BYTES_MAX: usize = 180;
    /// A listing of groups nests two levels of JSON per segment, and common parsers stop at 128 levels.
    const PARTS_MAX: usize = 32;

    /// Checks the size of a new ID. [`resolve`](Self::resolve) accepts longer IDs, so that stored ones can
    /// still be deleted.
    pub fn check_size(&self) -> Result<(), Invalid> {
        if self.0.len() > Self::BYTES_MAX {
            return Err(Invalid::value("/id", format!("is longer than {} bytes", Self::BYTES_MAX)));
        }
        if self.parts().count() > Self::PARTS_MAX {
            return Err(Invalid::value("/id", format!("has more than {} parts", Self::PARTS_MAX)));
        }
        Ok(())
    }

    /// Returns the enclosing groups, from the parent up to the root.
    pub fn ancestors(&self) -> impl Iterator<Item = PathId> + use<> {
        let parent = |id: &PathId| (id.0 != "/").then(|| id.parent());
        std::iter::successors(parent(self), parent)
    }

    /// Returns the ID of the root group.
    pub fn root() -> PathId {
        PathId("/".to_owned())
    }

    /// Parses an ID. A relative ID is resolved against `base`.
    ///
    /// # Errors
    ///
    /// Returns a user-facing message if a segment is invalid.
    pub fn resolve(text: &str, base: &PathId) -> Result<PathId, PathIdError> {
        let mut parts: Vec<&str> = if text.starts_with('/') { Vec::new() } else { base.parts().collect() };
        for part in text.split('/').filter(|part| !matches!(*part, "" | ".")) {
            if part == ".." {
                parts.pop();
            } else if is_valid(part) {
                parts.push(part);
            } else {
                return Err(PathIdError::InvalidSegment { part: part.to_owned() });
            }
        }
        Ok(PathId(format!("/{}", parts.join("/"))))
    }

    /// Returns the path, such as `/shop/web`.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the path segments, outermost first.
    pub fn parts(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.0.split('/').filter(|part| !part.is_empty())
    }

    /// Returns the enclosing group. The root is its own parent.
    pub fn parent(&self) -> PathId {
        match self.0.rsplit_once('/') {
            Some(("", _)) | None => PathId::root(),
            Some((parent, _)) => PathId(parent.to_owned()),
        }
    }

    /// Returns whether this service is directly below `stack`, or is that stack itself.
    pub fn is_in_stack(&self, stack: &PathId) -> bool {
        self == stack || self.parent() == *stack
    }

    /// Returns the prefix of `n` segments, or `None` if the ID has fewer.
    pub fn first(&self, n: usize) -> Option<PathId> {
        let parts: Vec<_> = self.parts().take(n).collect();
        (parts.len() == n).then(|| PathId(format!("/{}", parts.join("/"))))
    }

    /// Returns whether this ID equals `group` or is below it.
    pub fn is_within(&self, group: &PathId) -> bool {
        group.0 == "/"
            || self.0.strip_prefix(&group.0).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Joins the segments with `separator`, as in the `shop_web` of task IDs.
    pub fn joined(&self, separator: &str) -> String {
        self.parts().collect::<Vec<_>>().join(separator)
    }
}

/// Resolves a relative ID against the root.
impl TryFrom<String> for PathId {
    type Error = PathIdError;

    fn try_from(text: String) -> Result<PathId, PathIdError> {
        PathId::resolve(&text, &PathId::root())
    }
}

fn is_valid(part: &str) -> bool {
    part.split('.').all(|name| {
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        !name.is_empty() && name.chars().all(is_allowed) && !name.starts_with('-') && !name.ends_with('-')
    })
}

impl fmt::Display for PathId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_absolute_or_below_a_group() {
        let shop = PathId::resolve("/shop", &PathId::root()).unwrap();
        for (text, id) in
            [("web", "/shop/web"), ("/web/", "/web"), ("../web", "/web"), ("a.b-1", "/shop/a.b-1")]
        {
            assert_eq!(PathId::resolve(text, &shop).unwrap().as_str(), id);
        }
        for text in ["Web", "a b", "-a", "a_b", "a..b"] {
            assert!(PathId::resolve(text, &shop).is_err(), "{text}");
        }
        let web = PathId::resolve("web", &shop).unwrap();
        assert!(web.is_within(&shop));
        assert!(web.is_within(&PathId::root()));
        assert!(web.is_within(&web));
        assert!(!PathId::resolve("/shopping", &shop).unwrap().is_within(&shop));
        assert_eq!((web.parent(), shop.parent()), (shop, PathId::root()));
    }
}
