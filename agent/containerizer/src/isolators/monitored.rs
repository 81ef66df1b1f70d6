//! Wraps a custom isolator.

use std::io;
use std::sync::Arc;

use libprocess::Future;
use libprocess::metrics::Metrics;
use mesos_api::parts::Monitor;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{ContainerId, ContainerStatus, Resource, ResourceStatistics, TaskStatus};
use mesos_discovery::Backend;
use mesos_process_tree::Stat;

use crate::plan::{ContainerConfig, Isolator, IsolatorError, Limitation, Preparation, ResourceLimits};

/// An isolator that is called through a [`Monitor`]. A panic becomes an error where the method has one, and a limitation in `watch`.
/// Other methods then return their default.
pub struct Monitored(pub Arc<dyn Isolator>, pub Monitor);

impl Monitored {
    fn or_default<A: Default>(&self, call: impl FnOnce(&dyn Isolator) -> A) -> A {
        self.1.call(|| call(&*self.0)).unwrap_or_default()
    }

    fn or_error<A>(
        &self,
        call: impl FnOnce(&dyn Isolator) -> Result<A, IsolatorError>,
    ) -> Result<A, IsolatorError> {
        self.1.call(|| call(&*self.0)).unwrap_or_else(|| {
            Err(IsolatorError {
                isolator: self.name(),
                what: "handle the container".to_owned(),
                source: io::Error::other("it panicked; the agent's log has the message"),
            })
        })
    }
}

#[deny(clippy::missing_trait_methods)]
impl Isolator for Monitored {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        self.or_error(|it| it.prepare(config))
    }

    fn gpus(&self) -> Option<usize> {
        self.or_default(|it| it.gpus())
    }

    fn stack_backend(&self) -> Option<Box<dyn Backend>> {
        self.or_default(|it| it.stack_backend())
    }

    fn service_backend(&self) -> Option<Box<dyn Backend>> {
        self.or_default(|it| it.service_backend())
    }

    fn isolate(&self, container: &ContainerId, pid: u32) -> Result<(), IsolatorError> {
        self.or_error(|it| it.isolate(container, pid))
    }

    fn resume(&self, config: &ContainerConfig) {
        self.or_default(|it| it.resume(config));
    }

    fn watch(&self, container: &ContainerId) -> Option<Future<Limitation>> {
        self.or_error(|it| Ok(it.watch(container))).unwrap_or_else(|error| {
            // The container must not run with its limit unenforced.
            let message = format!("{error}: {}", error.source);
            Some(Future::ready(Limitation {
                reason: Reason::ContainerLimitation,
                resources: Vec::new(),
                message,
            }))
        })
    }

    fn update(
        &self,
        container: &ContainerId,
        resources: &[Resource],
        limits: ResourceLimits,
    ) -> Result<(), IsolatorError> {
        self.or_error(|it| it.update(container, resources, limits))
    }

    fn task_ended(&self, container: &ContainerId, status: &TaskStatus) {
        self.or_default(|it| it.task_ended(container, status));
    }

    fn processes(&self, container: &ContainerId) -> Vec<u32> {
        self.or_default(|it| it.processes(container))
    }

    fn limitation_at_exit(&self, container: &ContainerId) -> Option<Limitation> {
        self.or_default(|it| it.limitation_at_exit(container))
    }

    fn counts_processes(&self) -> bool {
        self.or_default(|it| it.counts_processes())
    }

    fn usage(&self, container: &ContainerId, processes: &[Stat], usage: &mut ResourceStatistics) {
        self.or_default(|it| it.usage(container, processes, usage));
    }

    fn busy_gpus(&self, container: &ContainerId) -> Option<f64> {
        self.or_default(|it| it.busy_gpus(container))
    }

    fn gpu_memory(&self, container: &ContainerId) -> Option<u64> {
        self.or_default(|isolator| isolator.gpu_memory(container))
    }

    fn status(&self, container: &ContainerId, status: &mut ContainerStatus) {
        self.or_default(|it| it.status(container, status));
    }

    fn kill(&self, container: &ContainerId) {
        self.or_default(|it| it.kill(container));
    }

    fn is_populated(&self, container: &ContainerId) -> bool {
        self.or_default(|it| it.is_populated(container))
    }

    fn set_metrics(&self, metrics: &Metrics) -> bool {
        self.or_default(|it| it.set_metrics(metrics))
    }

    fn recover(&self, running: &[ContainerId]) -> Result<(), IsolatorError> {
        self.or_error(|it| it.recover(running))
    }

    fn shut_down(&self) {
        self.or_default(|it| it.shut_down());
    }

    fn cleanup(&self, container: &ContainerId) -> Result<(), IsolatorError> {
        self.or_error(|it| it.cleanup(container))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_isolator_that_panics_is_named_and_counted() {
        struct Panicking;
        impl Isolator for Panicking {
            fn name(&self) -> &'static str {
                "example/panicking"
            }

            fn prepare(&self, _: &ContainerConfig) -> Result<Preparation, IsolatorError> {
                panic!("on purpose")
            }

            fn watch(&self, _: &ContainerId) -> Option<Future<Limitation>> {
                panic!("on purpose")
            }
        }
        let isolator = Monitored(Arc::new(Panicking), Monitor::default());
        let error = isolator.prepare(&ContainerConfig::default()).err().unwrap();
        assert_eq!((error.isolator, isolator.1.n_failures()), ("example/panicking", 1));
        let limitation = isolator.watch(&"c".into()).unwrap().wait(mesos_testkit::SOON).unwrap();
        assert!(limitation.message.contains("example/panicking"), "{limitation:?}");
    }
}
