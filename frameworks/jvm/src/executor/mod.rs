//! `MesosExecutorDriver`: the driver of an executor in Java.

mod forward;
mod natives;
mod program;

use std::sync::Arc;

use frameworks::driver::{ExecutorCalls, ExecutorDriver, ExecutorEnvironment};
use jni::objects::JObject;
use jni::{Env, jni_sig, jni_str};
use libprocess::Future;

use crate::callbacks::Receiver;
use crate::driver::Actor;
use crate::handles::Handles;
use crate::java::Result;
use crate::lifecycle::Status;
use crate::node;
use forward::{Callback, Forward};
use program::{Classes, JavaExecutor};

static DRIVERS: Handles<Driver> = Handles::new(jni_str!("__driver"));

type Core = crate::driver::Driver<ExecutorDriver<Forward>, Callback>;

/// The native half of a `MesosExecutorDriver`.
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
            executor: Receiver::of(env, object, jni_str!("executor"), signature)?,
            classes: self.classes.clone(),
        };
        self.core.start(env, jni_str!("mesos-executor"), program, || self.connect())
    }

    /// Starts the driver's actor, or says why that is impossible.
    fn connect(&self) -> std::result::Result<ExecutorDriver<Forward>, String> {
        let environment = ExecutorEnvironment::of_this_program().map_err(|error| error.to_string())?;
        let node = node::shared(|| environment.start_node()).map_err(|error| crate::causes(&error))?;
        ExecutorDriver::start(&node, Forward(self.core.lifecycle.clone()), environment)
            .map_err(|error| error.to_string())
    }

    /// Makes a call if the driver runs. Does not wait for it.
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

    fn gone(&self) -> Future<()> {
        ExecutorDriver::gone(self)
    }
}
