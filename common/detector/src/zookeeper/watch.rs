//! Watches the leader registered in ZooKeeper.

use std::time::Duration;

use super::{Address, Error, MemberError, Session, members};
use crate::Leader;

/// The session timeout. This client owns no ephemeral znodes, so its expiry affects nobody else.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time that one poll blocks. Node shutdown waits for the poll to return.
const WAIT: Duration = Duration::from_secs(1);

/// A read-only watch on the masters under a znode. The lowest sequence number leads.
pub(crate) struct Watch {
    address: Address,
    session: Option<Session>,
    /// The result of the last read.
    leader: Option<Leader>,
}

/// Why the leading master could not be read from ZooKeeper.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum LeaderError {
    #[error(transparent)]
    ZooKeeper(#[from] Error),
    #[error(transparent)]
    Member(#[from] MemberError),
}

impl Address {
    /// Reads the current leader from ZooKeeper. Blocks.
    ///
    /// # Errors
    ///
    /// Returns a user-facing message if ZooKeeper cannot be read or the leader's znode is invalid.
    pub fn leader(&self) -> Result<Option<Leader>, LeaderError> {
        Watch::new(self.clone()).next()
    }
}

impl Watch {
    pub(crate) fn new(address: Address) -> Watch {
        Watch { address, session: None, leader: None }
    }

    /// Returns the leader: immediately on the first call and after a change, otherwise after one second.
    /// `Err` holds a user-facing message.
    pub(crate) fn next(&mut self) -> Result<Option<Leader>, LeaderError> {
        let session = match self.session.take() {
            Some(mut session) => session.wait(WAIT).map(|has_changed| (session, has_changed)),
            None => Session::open(&self.address, TIMEOUT).map(|session| (session, true)),
        };
        let (mut session, has_changed) = session?;
        if has_changed {
            self.leader = self.read(&mut session)?;
        }
        // After an error no watch may be set, so the next call opens a new session.
        self.session = Some(session);
        Ok(self.leader.clone())
    }

    fn read(&self, session: &mut Session) -> Result<Option<Leader>, LeaderError> {
        let path = self.address.path();
        let children = session.children(path)?;
        let Some(first) = members(children.unwrap_or_default()).into_iter().next() else { return Ok(None) };
        let data = session.data(&format!("{path}/{}", first.name))?;
        // If the znode was just deleted, the watch fires and the next read finds the successor.
        let Some(data) = data else { return Ok(None) };
        Ok(Some(first.read(&data)?))
    }
}
