//! Follows the leader that is announced in ZooKeeper.

use std::time::Duration;

use super::{Address, Session, members};
use crate::Leader;

/// Only the servers use it to notice lost clients; this one owns nothing there.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long one call may wait. A node that ends waits for it.
const WAIT: Duration = Duration::from_secs(1);

/// The masters at a path, of which the one with the lowest number leads. It never creates anything there.
pub(crate) struct Watch {
    address: Address,
    session: Option<Session>,
    /// The last reading.
    leader: Result<Option<Leader>, String>,
}

impl Address {
    /// The leader that is announced now. Blocks.
    ///
    /// # Errors
    /// For people, if ZooKeeper does not tell.
    pub fn leader(&self) -> Result<Option<Leader>, String> {
        Watch::new(self.clone()).next()
    }
}

impl Watch {
    pub(crate) fn new(address: Address) -> Watch {
        Watch { address, session: None, leader: Ok(None) }
    }

    /// Returns the leader: at once after the first call and after each change, otherwise after a second. `Err` says for
    /// people why none can be told.
    pub(crate) fn next(&mut self) -> Result<Option<Leader>, String> {
        let session = match self.session.take() {
            Some(mut session) => session.wait(WAIT).map(|has_changed| (session, has_changed)),
            None => Session::open(&self.address, TIMEOUT).map(|session| (session, true)),
        };
        let (mut session, has_changed) = session.map_err(|error| error.to_string())?;
        if has_changed {
            self.leader = self.read(&mut session);
        }
        // After an error there is nothing to wait for, so the next call asks anew.
        self.session = self.leader.is_ok().then_some(session);
        self.leader.clone()
    }

    fn read(&self, session: &mut Session) -> Result<Option<Leader>, String> {
        let path = self.address.path();
        let children = session.children(path).map_err(|error| error.to_string())?;
        let Some(first) = members(children.unwrap_or_default()).into_iter().next() else { return Ok(None) };
        let data = session.data(&format!("{path}/{}", first.name)).map_err(|error| error.to_string())?;
        // If it has disappeared, the next change says who follows.
        let Some(data) = data else { return Ok(None) };
        first.read(&data).map(Some)
    }
}
