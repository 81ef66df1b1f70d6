//! Stores framework variables in ZooKeeper, in the format of Apache Mesos's `ZooKeeperState`, so that a
//! migrated framework finds its existing state.

use std::time::Duration;

use mesos_detector::zookeeper::{Address, Error, InvalidAddress, Session};
use prost::Message;

/// A ZooKeeper server closes the connection of a client that sends more than 1 MiB.
const VALUE_MAX: usize = 1_000_000;

/// A snapshot of a variable. Writes are compare-and-set: if two writers start from the same snapshot, the
/// second one fails.
#[derive(Clone, PartialEq, Message)]
pub struct Variable {
    #[prost(string, required, tag = "1")]
    name: String,
    /// Regenerated on every write.
    #[prost(bytes = "vec", required, tag = "2")]
    uuid: Vec<u8>,
    #[prost(bytes = "vec", required, tag = "3")]
    value: Vec<u8>,
}

impl Variable {
    /// Returns the value, which is empty if the variable has never been stored.
    pub fn value(&self) -> &[u8] {
        &self.value
    }

    /// Returns this variable with a new value, without storing it.
    pub fn with(self, value: Vec<u8>) -> Variable {
        Variable { value, ..self }
    }
}

/// An error reading or writing a variable.
#[allow(missing_docs)] // The error messages document the variants.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    #[error(transparent)]
    ZooKeeper(#[from] Error),
    #[error("`{0}` cannot be the name of a variable: it must not be empty, `.` or `..`, and has no `/`")]
    Name(String),
    #[error("the value of `{name}` has {size} bytes; ZooKeeper stores at most {VALUE_MAX}")]
    TooLarge { name: String, size: usize },
    #[error("the znode `{path}` does not hold a variable")]
    Malformed { path: String, source: prost::DecodeError },
}

/// The variables under a ZooKeeper path. All methods block.
pub struct ZooKeeperState {
    address: Address,
    timeout: Duration,
    session: Option<Session>,
}

impl ZooKeeperState {
    /// Creates a client, which connects on first use. `servers` is a list such as `z1:2181,z2:2181`. If
    /// `account` (`user:password`) is given, only that account may change the variables.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidAddress`] if the arguments do not form a valid `zk://` URL.
    pub fn new(
        servers: &str,
        path: &str,
        account: Option<&str>,
        timeout: Duration,
    ) -> Result<ZooKeeperState, InvalidAddress> {
        let account = account.map(|account| format!("{account}@")).unwrap_or_default();
        let address = format!("zk://{account}{servers}/{}", path.trim_start_matches('/')).parse()?;
        Ok(ZooKeeperState { address, timeout, session: None })
    }

    /// Reads a variable. A variable that has never been stored has an empty value.
    ///
    /// # Errors
    ///
    /// `Name` if the name is invalid, `Malformed` if the znode does not hold a variable, and `ZooKeeper` if
    /// the request fails.
    pub fn fetch(&mut self, name: &str) -> Result<Variable, StateError> {
        let found = self.find(name)?.map(|(variable, _)| variable);
        Ok(found.unwrap_or_else(|| Variable { name: name.to_owned(), uuid: new_uuid(), value: vec![] }))
    }

    /// Compare-and-set: stores a previously fetched variable and returns its new snapshot, or `None` if it
    /// has changed since.
    ///
    /// # Errors
    ///
    /// `TooLarge` if the value exceeds 1,000,000 bytes, or any error of `fetch`. After a `ZooKeeper` error
    /// the write may have been applied.
    pub fn store(&mut self, variable: &Variable) -> Result<Option<Variable>, StateError> {
        let Variable { name, uuid, value } = variable;
        if value.len() > VALUE_MAX {
            return Err(StateError::TooLarge { name: name.clone(), size: value.len() });
        }
        let path = self.path(name)?;
        let next = Variable { uuid: new_uuid(), ..variable.clone() };
        let bytes = next.encode_to_vec();
        let stored = match self.find(name)? {
            None => self.with_session(|session| session.create_with(&path, &bytes))?,
            Some((current, version)) if current.uuid == *uuid => {
                self.with_session(|session| session.replace(&path, &bytes, version))?
            }
            Some(_) => false,
        };
        // If the connection was lost, the first attempt may have succeeded even though the retry failed.
        let stored = stored || self.find(name)?.is_some_and(|(current, _)| current.uuid == next.uuid);
        Ok(stored.then_some(next))
    }

    /// Deletes a previously fetched variable. Returns false if it has changed since or no longer exists.
    ///
    /// # Errors
    ///
    /// The same errors as `fetch`.
    pub fn expunge(&mut self, variable: &Variable) -> Result<bool, StateError> {
        let path = self.path(&variable.name)?;
        match self.find(&variable.name)? {
            Some((current, version)) if current.uuid == variable.uuid => {
                Ok(self.with_session(|session| session.delete_version(&path, version))?)
            }
            _ => Ok(false),
        }
    }

    /// Returns the names of all variables.
    ///
    /// # Errors
    ///
    /// `ZooKeeper` if the request fails.
    pub fn names(&mut self) -> Result<Vec<String>, StateError> {
        let path = self.address.path().to_owned();
        Ok(self.with_session(|session| session.children(&path))?.unwrap_or_default())
    }

    /// Closes the session. The next request opens a new one.
    pub fn disconnect(&mut self) {
        self.session = None;
    }

    /// Returns a variable and its znode version.
    fn find(&mut self, name: &str) -> Result<Option<(Variable, i32)>, StateError> {
        let path = self.path(name)?;
        let Some((bytes, version)) = self.with_session(|session| session.versioned(&path))? else {
            return Ok(None);
        };
        match Variable::decode(&*bytes) {
            Ok(variable) => Ok(Some((variable, version))),
            Err(source) => Err(StateError::Malformed { path, source }),
        }
    }

    fn path(&self, name: &str) -> Result<String, StateError> {
        match name.contains('/') || matches!(name, "" | "." | "..") {
            true => Err(StateError::Name(name.to_owned())),
            false => Ok(format!("{}/{name}", self.address.path())),
        }
    }

    /// Runs `request`, and retries once on a new session if the existing connection was lost.
    fn with_session<T>(
        &mut self,
        mut request: impl FnMut(&mut Session) -> Result<T, Error>,
    ) -> Result<T, Error> {
        if let Some(session) = &mut self.session {
            match request(session) {
                Err(Error::Lost { .. }) => self.session = None,
                answered => return answered,
            }
        }
        let mut session = Session::open(&self.address, self.timeout)?;
        let answer = request(&mut session);
        self.session = (!matches!(answer, Err(Error::Lost { .. }))).then_some(session);
        answer
    }
}

fn new_uuid() -> Vec<u8> {
    uuid::Uuid::new_v4().as_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_has_the_form_of_apache_mesos() {
        let variable = Variable { name: "a".into(), uuid: vec![1, 2], value: b"xyz".to_vec() };
        assert_eq!(variable.encode_to_vec(), b"\x0a\x01a\x12\x02\x01\x02\x1a\x03xyz");
    }

    #[test]
    fn invalid_names_and_values_are_refused_before_zookeeper_is_asked() {
        let mut state =
            ZooKeeperState::new("127.0.0.1:1", "/state", Some("me:p"), Duration::from_secs(1)).unwrap();
        for name in ["", "..", "a/b"] {
            assert!(matches!(state.fetch(name), Err(StateError::Name(_))), "{name}");
        }
        let large = Variable { name: "a".into(), uuid: vec![], value: vec![0; VALUE_MAX + 1] };
        let error = state.store(&large).unwrap_err().to_string();
        assert!(error.contains("1000001 bytes"), "{error:?}");
        assert!(matches!(state.fetch("a"), Err(StateError::ZooKeeper(Error::NoServer(_)))));
        assert!(ZooKeeperState::new("z1", "/state", None, Duration::from_secs(1)).is_err());
    }
}
