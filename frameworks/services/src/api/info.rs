//! `/v2/info`, `/v2/leader` and `/v2/events`.

use std::time::Duration;

use libprocess::http::{Method, Response};
use serde_json::json;

use super::{Answered, Call, Failure, ok};
use crate::services::definition::PathId;

/// The version of Marathon whose API this is. Clients compare it.
const VERSION: &str = "1.10.0";

impl Call<'_, '_> {
    fn address(&self) -> String {
        self.request.header("Host").unwrap_or("localhost:8080").to_owned()
    }

    pub(super) fn info(&self) -> Answered {
        let address = self.address();
        let port = address.rsplit(':').next().and_then(|port| port.parse::<u16>().ok()).unwrap_or(80);
        let master = self.marathon.leader.as_ref();
        let master = master.map(|it| format!("{}:{}", it.hostname(), it.port)).unwrap_or_default();
        // Some clients fail without the three objects.
        ok(&json!({
            "name": "marathon", "version": VERSION, "buildref": "mesos", "elected": true, "leader": address,
            "frameworkId": self.calls.framework_id().map(ToString::to_string),
            "marathon_config": {
                "master": master, "failover_timeout": 604_800, "framework_name": "marathon", "ha": true,
                "checkpoint": true, "local_port_min": 10_000, "local_port_max": 20_000, "executor": "//cmd",
                "hostname": address.split(':').next(), "webui_url": self.marathon.framework.webui_url,
                "mesos_role": self.marathon.services.settings.role, "mesos_user": self.marathon.framework.user,
                "leader_proxy_connection_timeout_ms": 5000, "leader_proxy_read_timeout_ms": 10_000,
                "mesos_leader_ui_url": format!("http://{master}"), "reconciliation_initial_delay": 0,
                "reconciliation_interval": 600_000, "task_launch_timeout": 300_000,
            },
            "zookeeper_config": {},
            "http_config": {"http_port": port, "https_port": 0},
        }))
    }

    pub(super) fn leader(&mut self) -> Answered {
        match self.request.method {
            Method::GET => ok(&json!({"leader": self.address()})),
            Method::DELETE => self.abdicate(),
            _ => self.other_method(),
        }
    }

    /// Ends the scheduler, so that another one, or its next start, goes on.
    fn abdicate(&mut self) -> Answered {
        self.check_change(&PathId::root())?;
        if ["backup", "restore"].iter().any(|name| self.request.query.contains_key(*name)) {
            return Err(Failure::new(
                400,
                "there is no `backup` or `restore` here: the masters keep the apps",
            ));
        }
        self.calls.after(Duration::from_millis(500), |_, calls| {
            calls.abort(Some("leadership abdicated".to_owned()))
        });
        ok(&json!({"message": "Leadership abdicated"}))
    }

    /// Where apps are reached: once, or as a stream that goes on with each change.
    pub(super) fn endpoints(&mut self) -> Answered {
        if !self.request.header("Accept").is_some_and(|it| it.contains("text/event-stream")) {
            return ok(&self.marathon.directory.document());
        }
        let (response, writer) = Response::stream("text/event-stream");
        self.marathon.directory.listen(writer);
        Ok(response.header("Cache-Control", "no-cache"))
    }

    pub(super) fn events(&mut self) -> Answered {
        if !self.request.header("Accept").is_some_and(|it| it.contains("text/event-stream")) {
            return Err(Failure::new(
                405,
                "events are sent as a stream: ask with `Accept: text/event-stream`",
            ));
        }
        let (response, writer) = Response::stream("text/event-stream");
        let kinds = self.request.query_string.split('&').filter_map(|pair| pair.strip_prefix("event_type="));
        let kinds = kinds.map(str::to_owned).collect();
        let address = self.request.peer.map(|peer| peer.to_string()).unwrap_or_default();
        self.marathon.listen(kinds, writer, address, self.now);
        Ok(response.header("Cache-Control", "no-cache"))
    }
}
