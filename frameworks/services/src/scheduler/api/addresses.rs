//! `/v2/addresses`, `/v2/endpoints`, and the ports that tenants may publish.

use libprocess::http::Response;

use super::{ApiResult, Call, ok};
use crate::access;
use crate::spec::{Invalid, PathId, ServiceSpec};

/// The only privileged ports that a tenant may publish. Other machines trust that root runs the rest.
const WEB_PORTS: [u16; 2] = [80, 443];
const PUBLISHED: &str = "/template/network/ports/*/published";

impl Call<'_, '_> {
    /// Lists the visible services that have a stable address.
    pub(super) fn addresses(&mut self) -> ApiResult {
        // A client asks right after its change, which must not appear confirmed.
        self.scheduler.directory.publish(&self.scheduler.services);
        let all = self.scheduler.directory.table.addresses();
        ok(&all.filter(|(id, _)| self.find(id).is_some()).map(|(_, it)| it).collect::<Vec<_>>())
    }

    /// Returns the service endpoints, either once or as an event stream of changes.
    pub(super) fn endpoints(&mut self) -> ApiResult {
        if !self.request.header("Accept").is_some_and(|it| it.contains("text/event-stream")) {
            return ok(&self.scheduler.directory.document(&self.permissions));
        }
        let (response, writer) = Response::event_stream("text/event-stream");
        self.scheduler.directory.listen(writer, self.permissions.clone());
        Ok(response.header("Cache-Control", "no-cache"))
    }

    /// Keeps a tenant from taking the port of a daemon, even while that daemon is down.
    pub(super) fn check_published_ports(
        &self,
        new: &ServiceSpec,
        old: Option<&ServiceSpec>,
    ) -> Result<(), Invalid> {
        let api_port =
            self.scheduler.framework.webui_url().rsplit_once(':').and_then(|(_, it)| it.parse().ok());
        let master_port = self.scheduler.leader.as_ref().and_then(|it| u16::try_from(it.port).ok());
        let granted = old.map(|it| it.template.network.published_ports()).unwrap_or_default();
        for (it, _) in new.template.network.published_ports() {
            let is_reserved = it.port < 1024 && !WEB_PORTS.contains(&it.port)
                || [api_port, master_port].contains(&Some(it.port));
            if is_reserved && !granted.iter().any(|(old, _)| *old == it) {
                let why = format!(
                    "only an admin may publish port {it}; use 80, 443, or a port above 1023 that the masters do not use"
                );
                return Err(Invalid::value(PUBLISHED, why));
            }
        }
        Ok(())
    }

    /// Refuses a team's published port that would lead to a host port. Once the instance has exited, any task can bind that port, while
    /// agents with an old table still forward to it.
    pub(super) fn check_own_address(&self, id: &PathId, spec: &ServiceSpec) -> Result<(), Invalid> {
        let is_in_team = spec.team(id).is_some_and(|it| access::is_team(&self.permissions, it));
        if !is_in_team || spec.has_overlay() || spec.template.network.published_ports().is_empty() {
            return Ok(());
        }
        let why = format!(
            "{id} is in a team, so it can publish ports only from the default bridge, and not from Docker Engine; use `--network=bridge`, or `network_mode: bridge`"
        );
        Err(Invalid::value(PUBLISHED, why))
    }
}
