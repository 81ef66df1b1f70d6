//! `MesosSchedulerDriver`: the driver for Java schedulers.

mod configuration;
mod forward;
mod natives;
mod program;

use std::sync::Arc;

use configuration::Configuration;
use forward::{Callback, Forward};
use jni::objects::JObject;
use jni::{Env, jni_sig, jni_str};
use libprocess::Future;
use mesos_driver::{SchedulerCalls, SchedulerDriver, node_from_env};
use program::{Classes, JavaScheduler};

use crate::callbacks::CallbackTarget;
use crate::driver::{Actor, ConnectError};
use crate::handles::Handles;
use crate::java::Result;
use crate::lifecycle::Status;
use crate::node;

static DRIVERS: Handles<Driver> = Handles::new(jni_str!("__driver"));

type Core = crate::driver::Driver<SchedulerDriver<Forward>, Callback>;

/// The native peer of a `MesosSchedulerDriver`.
struct Driver {
    configuration: Configuration,
    classes: Arc<Classes>,
    core: Arc<Core>,
}

impl Driver {
    fn new(env: &mut Env<'_>, object: &JObject<'_>) -> Result<Driver> {
        let configuration = Configuration::read(env, object)?;
        Ok(Driver { configuration, classes: Arc::new(Classes::find(env)?), core: Core::new() })
    }

    fn start(&self, env: &mut Env<'_>, object: &JObject<'_>) -> Result<Status> {
        let signature = jni_sig!("Lorg/apache/mesos/Scheduler;");
        let program = JavaScheduler {
            scheduler: CallbackTarget::of(env, object, jni_str!("scheduler"), signature)?,
            classes: self.classes.clone(),
            acknowledger: self.configuration.implicit_acknowledgements.then(|| self.core.clone()),
        };
        self.core.start(env, jni_str!("mesos-scheduler"), program, || self.connect())
    }

    /// Starts the driver's actor. The error is the message for the `error` callback.
    fn connect(&self) -> std::result::Result<SchedulerDriver<Forward>, ConnectError> {
        let (masters, options) = (self.configuration.masters()?, self.configuration.options()?);
        let node = node::shared(|| node_from_env(&masters)).map_err(ConnectError::SchedulerNode)?;
        let (framework, forward) =
            (self.configuration.framework.clone(), Forward(self.core.lifecycle.clone()));
        SchedulerDriver::start_with(&node, forward, framework, masters, options).map_err(ConnectError::from)
    }
}

/// Queues a call on the actor if the driver is running. Does not block.
fn call(driver: &Core, f: impl FnOnce(&mut SchedulerCalls<'_, Forward>) + Send + 'static) -> Status {
    driver.with(|actor| drop(actor.with(|_, calls| f(calls))))
}

impl Actor for SchedulerDriver<Forward> {
    fn stop(&self, failover: bool) {
        SchedulerDriver::stop(self, failover);
    }

    fn abort(&self) {
        SchedulerDriver::abort(self);
    }

    fn terminated(&self) -> Future<()> {
        SchedulerDriver::terminated(self)
    }
}
