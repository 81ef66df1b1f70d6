//! The IDs of agents and instances. Each is stored as a plain string, and a map of them can be searched with a `&str`.

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;

use mesos_api::v1;
use serde::{Deserialize, Serialize};

macro_rules! string_id {
    ($(#[$documentation:meta])* $name:ident) => {
        $(#[$documentation])*
        #[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub(crate) struct $name(String);

        impl $name {
            pub(crate) fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl Deref for $name {
            type Target = str;

            fn deref(&self) -> &str {
                &self.0
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl From<&str> for $name {
            fn from(id: &str) -> $name {
                $name(id.to_owned())
            }
        }

        impl From<String> for $name {
            fn from(id: String) -> $name {
                $name(id)
            }
        }

        impl PartialEq<&str> for $name {
            fn eq(&self, other: &&str) -> bool {
                self.0 == *other
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(formatter)
            }
        }
    };
}

string_id! {
    /// The ID that the master has given an agent. A machine gets a new one if its agent loses its state.
    AgentId
}

string_id! {
    /// `shop_web.instance-<uuid>`. It stays the same when the instance is launched again.
    InstanceId
}

impl From<&v1::AgentId> for AgentId {
    fn from(id: &v1::AgentId) -> AgentId {
        id.as_str().into()
    }
}

impl PartialEq<v1::AgentId> for AgentId {
    fn eq(&self, other: &v1::AgentId) -> bool {
        self.0 == other.as_str()
    }
}
