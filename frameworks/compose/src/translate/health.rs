//! `healthcheck`.

use mesos_services::definition::extensions::image::{HealthTiming, ImageSettings};
use serde_json::json;

use super::{Service, units};
use crate::diagnostic::Result;
use crate::node::Node;

impl Service<'_> {
    /// Returns the timing that the file gives its check.
    pub(super) fn health_check(&mut self) -> Result<HealthTiming> {
        let mut timing = HealthTiming::default();
        self.extensions.image = self.has_image().then_some(ImageSettings { health_check: None });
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
            (Ok(line), _) | (_, &["CMD-SHELL", line]) => line.to_owned(),
            (_, ["CMD-SHELL", line, ..]) => {
                self.warn(test, "only the first string after CMD-SHELL is run, as under Docker");
                (*line).to_owned()
            }
            (_, ["CMD", arguments @ ..]) if !arguments.is_empty() => {
                self.extensions.process.health_command =
                    Some(arguments.iter().map(|it| (*it).to_owned()).collect());
                arguments.join(" ")
            }
            _ => {
                return Err(
                    test.diagnostic("expected a string, [CMD, PROGRAM, …], [CMD-SHELL, COMMAND] or [NONE]")
                );
            }
        };
        self.app["healthChecks"] = json!([timing.check(command, self.writes_data())]);
        Ok(timing)
    }

    fn inherit_check(&mut self, timing: HealthTiming) -> HealthTiming {
        self.extensions.image.iter_mut().for_each(|it| it.health_check = Some(timing));
        timing
    }
}
