//! Flag value types in Mesos's text format, and the formatting of flags for `/flags`.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::str::FromStr;

use serde::{Serialize, Serializer};
use serde_json::Value;

use crate::byte_size::{self, ByteSizeError};
use crate::duration::{self, DurationError};

/// A duration: `15secs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Duration(pub std::time::Duration);

/// A size in bytes: `4KB`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bytes(pub u64);

macro_rules! text {
    ($value:ident, $inner:ty, $error:ty, $module:ident) => {
        impl FromStr for $value {
            type Err = $error;

            fn from_str(text: &str) -> Result<Self, $error> {
                $module::parse(text).map($value)
            }
        }

        impl fmt::Display for $value {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&$module::format(self.0))
            }
        }

        impl Serialize for $value {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl Deref for $value {
            type Target = $inner;

            fn deref(&self) -> &$inner {
                &self.0
            }
        }

        impl From<$inner> for $value {
            fn from(value: $inner) -> Self {
                $value(value)
            }
        }
    };
}

text!(Duration, std::time::Duration, DurationError, duration);
text!(Bytes, u64, ByteSizeError, byte_size);

/// Returns the flags that are set, as text. `flags` is a struct with one field per flag. Lists are
/// comma-separated, and messages are JSON.
pub fn shown(flags: &impl Serialize) -> BTreeMap<String, String> {
    let Ok(Value::Object(flags)) = serde_json::to_value(flags) else { return BTreeMap::new() };
    let text = |value: Value| match value {
        Value::Null => None,
        Value::Array(items) if items.is_empty() => None,
        Value::Array(items) => Some(items.iter().map(plain).collect::<Vec<_>>().join(",")),
        value => Some(plain(&value)),
    };
    flags.into_iter().filter_map(|(name, value)| Some((name, text(value)?))).collect()
}

/// Returns the flags that differ from their defaults, each mapped to its default, or to `None` if it has no
/// default.
pub fn changed(flags: &impl Serialize, defaults: &impl Serialize) -> BTreeMap<String, Option<String>> {
    let mut defaults = shown(defaults);
    let with_default = shown(flags).into_iter().map(|(name, value)| (defaults.remove(&name), name, value));
    let changed = with_default.filter(|(default, _, value)| default.as_ref() != Some(value));
    changed.map(|(default, name, _)| (name, default)).collect()
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_shown_as_they_could_be_given() {
        #[derive(Clone, Serialize)]
        struct Flags {
            timeout: Duration,
            size: Bytes,
            roles: Vec<&'static str>,
            nothing: Vec<&'static str>,
            hostname: Option<String>,
            switch_user: bool,
            factor: f64,
        }
        let flags = Flags {
            timeout: "90secs".parse().unwrap(),
            size: "4096B".parse().unwrap(),
            roles: vec!["a", "b"],
            nothing: Vec::new(),
            hostname: None,
            switch_user: true,
            factor: 0.5,
        };
        let shown: Vec<_> =
            shown(&flags).into_iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(shown, ["factor=0.5", "roles=a,b", "size=4KB", "switch_user=true", "timeout=90secs"]);
        let defaults = Flags { timeout: "1mins".parse().unwrap(), roles: Vec::new(), ..flags.clone() };
        let changed = changed(&flags, &defaults);
        assert_eq!(changed, [("roles".into(), None), ("timeout".into(), Some("1mins".into()))].into());
    }
}
