//! Handlers for `/metrics` and `/logging`, in Marathon's formats.

use std::time::Duration;

use libprocess::LogChange;
use libprocess::http::{Method, Response, StatusCode};
use mesos_auth::Action;
use serde_json::{Map, json};

use super::{ApiError, ApiResult, Call, ok};
use crate::spec::Invalid;

/// Marathon's names for the log levels.
const LEVELS: [&str; 3] = ["INFO", "DEBUG", "TRACE"];

/// Reverts a log level change when dropped: when its duration expires, or earlier if the scheduler stops.
struct LogLevelGuard(LogChange);

impl Drop for LogLevelGuard {
    fn drop(&mut self) {
        self.0.undo();
    }
}

impl Call<'_, '_> {
    pub(super) fn metrics(&self, is_for_prometheus: bool) -> ApiResult {
        if self.request.method != Method::GET {
            return self.method_not_allowed();
        }
        if !crate::access::may_read_metrics(&self.permissions) {
            return Err(ApiError::new(403, "not authorized to read metrics"));
        }
        let services = &self.scheduler.services;
        let active = || services.all.values().filter(|it| !it.is_being_deleted);
        let instances = || services.all.values().flat_map(|it| it.instances.values());
        let staged = instances().filter(|it| !it.is_waiting() && it.started_at().is_none());
        let counts = [
            ("marathon.apps.active", active().count()),
            ("marathon.deployments.active", services.deployments().len()),
            ("marathon.instances.running", instances().filter(|it| it.is_running()).count()),
            ("marathon.instances.staged", staged.count()),
        ];
        if is_for_prometheus {
            let lines = counts
                .map(|(name, n)| format!("# TYPE {0}_gauge gauge\n{0}_gauge {n}\n", name.replace('.', "_")));
            return Ok(Response::text(StatusCode::OK, lines.concat()));
        }
        let gauges = Map::from_iter(counts.map(|(name, n)| (format!("{name}.gauge"), json!({"value": n}))));
        ok(
            &json!({"version": "4.0.0", "gauges": gauges, "counters": {}, "histograms": {}, "meters": {}, "timers": {}}),
        )
    }

    /// Gets or sets the log level. There is a single logger, whichever one the request names.
    pub(super) fn logging(&mut self) -> ApiResult {
        match self.request.method {
            Method::GET => {}
            Method::POST => self.set_level()?,
            _ => return self.method_not_allowed(),
        }
        ok(&json!({"ROOT": LEVELS[libprocess::log_level().min(2) as usize]}))
    }

    fn set_level(&mut self) -> Result<(), ApiError> {
        if !self.permissions.allow(Action::SetLogLevel, None)
            || !self.permissions.allow(Action::GetEndpoint, Some("/logging/toggle"))
        {
            return Err(ApiError::new(403, "not authorized to change the log level"));
        }
        let body = self.body()?;
        let level = match body["level"].as_str().unwrap_or_default().to_ascii_lowercase().as_str() {
            "error" | "warn" | "info" => 0,
            "debug" => 1,
            "trace" => 2,
            _ => {
                return Err(Invalid::value("/level", "must be one of trace, debug, info, warn, error").into());
            }
        };
        let secs: Option<u32> = serde_json::from_value(body["durationSeconds"].clone())
            .map_err(|_| Invalid::json("/durationSeconds", "expected a whole number of seconds"))?;
        let change = libprocess::set_log_level(level).ok_or_else(|| {
            ApiError::new(501, "the log level of this process cannot be changed at runtime")
        })?;
        if let Some(secs) = secs {
            let change = LogLevelGuard(change);
            self.calls.after(Duration::from_secs(secs.into()), move |_, _| drop(change));
        }
        Ok(())
    }
}
