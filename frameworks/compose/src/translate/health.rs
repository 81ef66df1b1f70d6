//! `healthcheck`.

use mesos_services_api::spec::{Command, HealthTiming, ImageMode};

use super::{Service, units};
use crate::diagnostic::Result;
use crate::node::Node;

impl Service<'_> {
    /// Returns the timing that the file gives its check.
    pub(super) fn health_check(&mut self) -> Result<HealthTiming> {
        let mut timing = HealthTiming::default();

        let Some(check) = self.node.get("healthcheck") else { return Ok(self.inherit_check(timing)) };
        let seconds = |key| check.optional(key, units::whole_seconds).map(Option::unwrap_or_default);
        (timing.interval, timing.timeout) = (seconds("interval")?, seconds("timeout")?);
        timing.start_period = seconds("start_period")?;
        timing.retries = check.optional("retries", Node::count)?.unwrap_or_default();
        let words = check.list("test").iter().map(Node::text).collect::<Result<Vec<_>>>()?;
        if check.flag("disable")? {
            return Ok(HealthTiming::default());
        }
        let Some(test) = check.get("test") else { return Ok(self.inherit_check(timing)) };
        let command = match (test.text(), &words[..]) {
            (_, ["NONE", ..]) => return Ok(HealthTiming::default()),
            (Ok(line), _) | (_, &["CMD-SHELL", line]) => Command::Shell(line.to_owned()),
            (_, ["CMD-SHELL", line, ..]) => {
                self.warn(test, "only the first string after CMD-SHELL is run, as under Docker");
                Command::Shell((*line).to_owned())
            }
            (_, ["CMD", arguments @ ..]) if !arguments.is_empty() => {
                Command::Argv(arguments.iter().map(|it| (*it).to_owned()).collect())
            }
            _ => {
                return Err(
                    test.diagnostic("expected a string, [CMD, PROGRAM, …], [CMD-SHELL, COMMAND] or [NONE]")
                );
            }
        };
        self.spec.template.health_checks = vec![timing.check(command, self.spec.template.writes_volumes())];
        Ok(timing)
    }

    fn inherit_check(&mut self, timing: HealthTiming) -> HealthTiming {
        self.spec
            .template
            .image
            .iter_mut()
            .for_each(|it| it.mode = ImageMode::Pinned { health_check: Some(timing) });
        timing
    }
}
