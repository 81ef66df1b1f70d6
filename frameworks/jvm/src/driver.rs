//! The native half of a driver object in Java: its status, and its actor once it runs.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use jni::Env;
use jni::strings::JNIStr;
use libprocess::Future;

use crate::callbacks::{self, Program};
use crate::java::Result;
use crate::lifecycle::{Lifecycle, Status};

/// How long `stop` waits for the actor, which only has to send its last messages.
const STOP: Duration = Duration::from_secs(1);

/// A driver of `frameworks`.
pub(crate) trait Actor: Send + Sync + 'static {
    fn stop(&self, failover: bool);
    fn abort(&self);
    /// Settled when the actor has ended.
    fn gone(&self) -> Future<()>;
}

pub(crate) struct Driver<A: Actor, C> {
    pub(crate) lifecycle: Arc<Lifecycle<C>>,
    /// Set while the driver starts.
    actor: OnceLock<A>,
}

impl<A: Actor, C: Send + 'static> Driver<A, C> {
    pub(crate) fn new() -> Arc<Driver<A, C>> {
        Arc::new(Driver { lifecycle: Arc::new(Lifecycle::new()), actor: OnceLock::new() })
    }

    /// Starts the actor with `connect`, and then the callbacks of the program. `name` is that of their thread.
    pub(crate) fn start<P: Program<Callback = C>>(
        self: &Arc<Self>,
        env: &mut Env<'_>,
        name: &'static JNIStr,
        program: P,
        connect: impl FnOnce() -> std::result::Result<A, String>,
    ) -> Result<Status> {
        if !self.lifecycle.start() {
            return Ok(self.lifecycle.status());
        }
        match connect() {
            Ok(actor) => {
                // Before the first callback, which may use the driver.
                let _ = self.actor.set(actor);
                // Another thread may have ended the driver meanwhile.
                if self.lifecycle.status() != Status::Running
                    && let Some(actor) = self.actor.get()
                {
                    actor.stop(false);
                }
                if let Err(error) = callbacks::start(env, name, self.clone(), program) {
                    self.abort();
                    return Err(error);
                }
            }
            Err(reason) => {
                tracing::error!("{reason}");
                self.lifecycle.fail(reason.clone());
                callbacks::returns(env, |env| program.error(env, &reason));
                self.lifecycle.told();
            }
        }
        Ok(self.lifecycle.status())
    }

    pub(crate) fn stop(&self, failover: bool) -> Status {
        let (status, ends) = self.lifecycle.stop();
        if let (Some(actor), true) = (self.actor.get(), ends) {
            actor.stop(failover);
            // The program may end now. The node sends the rest then, but does not wait for actors.
            let _ = actor.gone().wait(STOP);
        }
        status
    }

    pub(crate) fn abort(&self) -> Status {
        let (status, ends) = self.lifecycle.abort();
        if let (Some(actor), true) = (self.actor.get(), ends) {
            actor.abort();
        }
        status
    }

    /// Calls `f` with the actor if the driver runs.
    pub(crate) fn with(&self, f: impl FnOnce(&A)) -> Status {
        let status = self.lifecycle.status();
        if let (Some(actor), Status::Running) = (self.actor.get(), status) {
            f(actor);
        }
        status
    }
}

impl<A: Actor, C> Drop for Driver<A, C> {
    /// The Java object is gone. A framework goes on without this scheduler until its failover timeout.
    fn drop(&mut self) {
        if let Some(actor) = self.actor.get() {
            actor.stop(true);
        }
    }
}
