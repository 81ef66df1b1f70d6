//! `healthcheck`.

use serde_json::json;

use super::{Service, units};
use crate::diagnostic::Result;
use crate::node::Node;

/// The shortest start period with a volume. A database that is killed while it creates its files may never start again.
const START_SECONDS_WITH_DATA: u32 = 300;

impl Service<'_> {
    /// Returns how long a new instance may take to pass the check, in seconds.
    pub(super) fn health_check(&mut self) -> Result<u32> {
        let Some(check) = self.node.get("healthcheck") else { return Ok(0) };
        // As under Docker, 0 selects the default.
        let seconds = |key, default| {
            check.optional(key, units::whole_seconds).map(|it| it.filter(|it| *it > 0).unwrap_or(default))
        };
        let (interval, timeout) = (seconds("interval", 30)?, seconds("timeout", 30)?);
        // Docker's first check comes after one interval. The earlier check here must not count as a failure.
        let start = seconds("start_period", 0)?.saturating_add(interval);
        let retries = check.optional("retries", Node::count)?.filter(|it| *it > 0).unwrap_or(3);
        let words = check.list("test").iter().map(Node::text).collect::<Result<Vec<_>>>()?;
        if check.flag("disable")? {
            return Ok(0);
        }
        let Some(test) = check.get("test") else {
            self.warn(check, "ignored: the image's HEALTHCHECK is not used; add `test`");
            return Ok(0);
        };
        let command = match (test.text(), &words[..]) {
            (_, ["NONE", ..]) => return Ok(0),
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
        let grace = if self.writes_data() { start.max(START_SECONDS_WITH_DATA) } else { start };
        self.app["healthChecks"] = json!([{
            "protocol": "COMMAND",
            "command": {"value": command},
            "delaySeconds": 1,
            "gracePeriodSeconds": grace,
            "intervalSeconds": interval,
            "timeoutSeconds": timeout,
            "maxConsecutiveFailures": retries,
        }]);
        Ok(start.saturating_add(interval.saturating_mul(retries)))
    }
}
