//! `MesosExecutorDriver`: the driver for Java executors.

mod forward;
mod natives;
mod program;

use std::sync::Arc;

use forward::{Callback, Forward};
use jni::objects::JObject;
use jni::{Env, jni_sig, jni_str};
use libprocess::Future;
use mesos_driver::{ExecutorCalls, ExecutorDriver, ExecutorEnvironment};
use program::{Classes, JavaExecutor};

use crate::callbacks::CallbackTarget;
use crate::driver::{Actor, ConnectError};
use crate::handles::Handles;
use crate::java::Result;
use crate::lifecycle::Status;
use crate::node;

static DRIVERS: Handles<Driver> = Handles::new(jni_str!("__driver"));

type Core = crate::driver::Driver<ExecutorDriver<Forward>, Callback>;

/// The native peer of a `MesosExecutorDriver`.
struct Driver {
    classes: Arc<Classes>,
    core: Arc<Core>,
}

impl Driver {
    fn new(env: &mut Env<'_>) -> Result<Driver> {
        Ok(Driver { classes: Arc::new(Classes::find(env)?), core: Core::new() })
    }

    fn start(&self, env: &mut Env<'_>, object: &JObject<'_>) -> Result<Status> {
        let signature = jni_sig!("Lorg/apache/mesos/Executor;");
        let program = JavaExecutor {
            executor: CallbackTarget::of(env, object, jni_str!("executor"), signature)?,
            classes: self.classes.clone(),
        };
        self.core.start(env, jni_str!("mesos-executor"), program, || self.connect())
    }

    /// Starts the driver's actor. The error is the message for the `error` callback.
    fn connect(&self) -> std::result::Result<ExecutorDriver<Forward>, ConnectError> {
        let environment = ExecutorEnvironment::from_env()?;
        let node = node::shared(|| environment.start_node()).map_err(ConnectError::ExecutorNode)?;
        ExecutorDriver::start(&node, Forward(self.core.lifecycle.clone()), environment)
            .map_err(ConnectError::from)
    }

    /// Queues a call on the actor if the driver is running. Does not block.
    fn call(&self, f: impl FnOnce(&mut ExecutorCalls<'_, Forward>) + Send + 'static) -> Status {
        self.core.with(|actor| drop(actor.with(|_, calls| f(calls))))
    }
}

impl Actor for ExecutorDriver<Forward> {
    fn stop(&self, _: bool) {
        ExecutorDriver::stop(self);
    }

    fn abort(&self) {
        ExecutorDriver::abort(self);
    }

    fn terminated(&self) -> Future<()> {
        ExecutorDriver::terminated(self)
    }
}
