//! The native peer of a Java driver object: its status and, once started, its actor.

use std::str::FromStr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use jni::Env;
use jni::strings::JNIStr;
use libprocess::Future;
use mesos_api::error::with_causes;
use mesos_driver::Masters;

use crate::callbacks::{self, CallbackHandler};
use crate::java::Result;
use crate::lifecycle::{Lifecycle, Status};

/// How long `stop` waits for the actor, which only has to send its last messages.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a driver's actor could not start. The Java program's `error` callback gets the message, which includes the causes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error(
        "Failed to create a master detector for '{master}': start a cluster with `mesos local`, and name it: 127.0.0.1:5050"
    )]
    LocalMaster { master: String },
    #[error("Failed to create a master detector for '{master}': {source}")]
    InvalidMaster { master: String, source: <Masters as FromStr>::Err },
    #[error("{variable} is `{backoff}`; it must be a duration such as `2secs`")]
    InvalidBackoff { variable: &'static str, backoff: String },
    #[error("the credential of `{principal}` has no secret")]
    MissingSecret { principal: String },
    #[error(transparent)]
    Environment(#[from] mesos_driver::EnvironmentError),
    #[error("{}", with_causes(.0))]
    SchedulerNode(mesos_driver::BindError),
    #[error("{}", with_causes(.0))]
    ExecutorNode(libprocess::StartError),
    #[error(transparent)]
    Spawn(#[from] libprocess::SpawnError),
}

/// A scheduler or executor driver from the `mesos_driver` crate.
pub(crate) trait Actor: Send + Sync + 'static {
    fn stop(&self, failover: bool);
    fn abort(&self);
    /// Completes when the actor has terminated.
    fn terminated(&self) -> Future<()>;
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

    /// Starts the actor with `connect`, then the callback thread, which is named `name`.
    pub(crate) fn start<P: CallbackHandler<Callback = C>>(
        self: &Arc<Self>,
        env: &mut Env<'_>,
        name: &'static JNIStr,
        program: P,
        connect: impl FnOnce() -> std::result::Result<A, ConnectError>,
    ) -> Result<Status> {
        if !self.lifecycle.start() {
            return Ok(self.lifecycle.status());
        }
        match connect() {
            Ok(actor) => {
                // Before the first callback, which may use the driver.
                let _ = self.actor.set(actor);
                // Another thread may have stopped or aborted the driver in the meantime.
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
            Err(error) => {
                let reason = error.to_string();
                tracing::error!("{reason}");
                self.lifecycle.fail(reason.clone());
                callbacks::try_invoke(env, |env| program.error(env, &reason));
                self.lifecycle.error_delivered();
            }
        }
        Ok(self.lifecycle.status())
    }

    pub(crate) fn stop(&self, failover: bool) -> Status {
        let (status, ends) = self.lifecycle.stop();
        if let (Some(actor), true) = (self.actor.get(), ends) {
            actor.stop(failover);
            // The process may exit right after this. The node flushes its messages at exit, but does not wait
            // for actors.
            let _ = actor.terminated().wait(STOP_TIMEOUT);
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

    /// Calls `f` with the actor if the driver is running.
    pub(crate) fn with(&self, f: impl FnOnce(&A)) -> Status {
        let status = self.lifecycle.status();
        if let (Some(actor), Status::Running) = (self.actor.get(), status) {
            f(actor);
        }
        status
    }
}

impl<A: Actor, C> Drop for Driver<A, C> {
    /// The Java object was finalized. Stops with failover, so the framework stays registered until its
    /// failover timeout expires.
    fn drop(&mut self) {
        if let Some(actor) = self.actor.get() {
            actor.stop(true);
        }
    }
}
