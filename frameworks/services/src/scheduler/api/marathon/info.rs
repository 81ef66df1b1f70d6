//! Handlers for `/v2/info`, `/v2/leader` and `/v2/events`.

use std::time::Duration;

use libprocess::http::{Method, Response};
use serde_json::json;

use super::responses::{Info, SchedulerConfig, fields};
use super::{ApiError, ApiResult, Call, ok};
use crate::spec::PathId;

/// The Marathon version that this API reports. Clients check it.
const VERSION: &str = "1.10.0";

impl Call<'_, '_> {
    fn address(&self) -> String {
        self.request.header("Host").unwrap_or("localhost:8080").to_owned()
    }

    pub(super) fn info(&self) -> ApiResult {
        let address = self.address();
        let port = address.rsplit(':').next().and_then(|port| port.parse::<u16>().ok()).unwrap_or(80);
        let master = self.scheduler.leader.as_ref();
        let master = master.map(|it| format!("{}:{}", it.hostname(), it.port)).unwrap_or_default();
        let has_tls = self.scheduler.framework.webui_url.as_ref().is_some_and(|it| it.starts_with("https:"));
        let (scheme, https_port) = if has_tls { ("https", port) } else { ("http", 0) };
        let marathon_config = SchedulerConfig {
            mesos_role: self.scheduler.services.settings.role.clone(),
            default_user: self.scheduler.default_user.clone(),
            other: fields(json!({
                "master": master, "failover_timeout": 604_800, "framework_name": "marathon", "ha": true,
                "checkpoint": true, "local_port_min": 10_000, "local_port_max": 20_000, "executor": "//cmd",
                "hostname": address.split(':').next(), "webui_url": self.scheduler.framework.webui_url,
                "mesos_user": self.scheduler.framework.user,
                "leader_proxy_connection_timeout_ms": 5000, "leader_proxy_read_timeout_ms": 10_000,
                "mesos_leader_ui_url": format!("{scheme}://{master}"), "reconciliation_initial_delay": 0,
                "reconciliation_interval": 600_000, "task_launch_timeout": 300_000,
            })),
        };
        // Some clients fail unless all three config objects are present.
        let other = fields(json!({
            "name": "marathon", "version": VERSION, "buildref": "mesos", "elected": true, "leader": address,
            "zookeeper_config": {},
            "http_config": {"http_port": port, "https_port": https_port},
        }));
        let framework_id = self.calls.framework_id().map(ToString::to_string);
        ok(&json!(Info { framework_id, marathon_config, other }))
    }

    pub(super) fn leader(&mut self) -> ApiResult {
        match self.request.method {
            Method::GET => ok(&json!({"leader": self.address()})),
            Method::DELETE => self.abdicate(),
            _ => self.method_not_allowed(),
        }
    }

    /// Stops the scheduler, which then restarts.
    fn abdicate(&mut self) -> ApiResult {
        self.check_change(&PathId::root())?;
        if ["backup", "restore"].iter().any(|name| self.request.query.contains_key(*name)) {
            return Err(ApiError::new(
                400,
                "`backup` and `restore` are not supported: the masters store the apps",
            ));
        }
        self.calls.after(Duration::from_millis(500), |_, calls| {
            calls.abort(Some("leadership abdicated".to_owned()))
        });
        ok(&json!({"message": "Leadership abdicated"}))
    }

    pub(super) fn events(&mut self) -> ApiResult {
        if !self.request.header("Accept").is_some_and(|it| it.contains("text/event-stream")) {
            return Err(ApiError::new(405, "events are sent as a stream: set `Accept: text/event-stream`"));
        }
        let (response, writer) = Response::event_stream("text/event-stream");
        let kinds = self.request.query_string.split('&').filter_map(|pair| pair.strip_prefix("event_type="));
        let kinds = kinds.map(str::to_owned).collect();
        let address = self.request.peer.map(|peer| peer.to_string()).unwrap_or_default();
        self.scheduler.adapter.events.listen(kinds, writer, address, self.permissions.clone(), self.now);
        Ok(response.header("Cache-Control", "no-cache"))
    }
}
