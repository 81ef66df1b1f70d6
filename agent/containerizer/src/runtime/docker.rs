//! The runtime for containers of the type `DOCKER`. The launcher only starts a shim, which has the engine do the rest.

use std::sync::Arc;

use mesos_api::v1::{Image, Resource};
use nix::unistd::User;

use super::settings::ContainerizerSettings;
use super::start::{Launch, LaunchFailure, Runtime, plan, record};
use crate::host::environment::{DEFAULT_PATH, variables};
use crate::plan::{ContainerConfig, Isolators, LaunchPlan, Preparation, Program, Run};
use crate::sandbox::SandboxError;

pub(super) struct Docker {
    pub(super) settings: Arc<ContainerizerSettings>,
    pub(super) isolators: Isolators,
}

impl Runtime for Docker {
    fn isolators(&self) -> &Isolators {
        &self.isolators
    }

    fn images(&self, _: &ContainerConfig) -> Vec<Image> {
        Vec::new()
    }

    /// The shim runs with the agent's privileges.
    fn plan(
        &self,
        config: &ContainerConfig,
        preparation: Preparation,
        _: Option<&User>,
    ) -> Result<Launch, SandboxError> {
        let shim = preparation.program.or_else(|| Program::of(&config.command));
        let run = Run::Program(shim.ok_or(SandboxError::NoProgram)?);
        let mut plan = LaunchPlan { oom_score: None, ..plan(&self.settings, config, None, run)? };
        // A variable such as LD_PRELOAD would let the container take over the shim.
        for (name, _) in config.command.environment.iter().flat_map(variables) {
            plan.environment.remove(name);
        }
        plan.environment.insert("PATH".to_owned(), DEFAULT_PATH.to_owned());
        plan.environment.extend(preparation.environment);
        // No deadlines, because the relay of a session must live to kill its command.
        Ok(Launch { record: record(config, &plan), plan, deadlines: None, tty: None })
    }

    /// The engine cannot add a mount to a container.
    fn update_volumes(
        &self,
        _: &ContainerConfig,
        _: &[Resource],
        _: &[Resource],
        _: bool,
    ) -> Result<(), LaunchFailure> {
        Ok(())
    }

    /// The engine may be unresponsive, or still be pulling the image.
    fn updates_promptly(&self) -> bool {
        false
    }
}
