//! `/v2/addresses`, `/v2/endpoints`, and the ports that tenants may publish.

use libprocess::http::Response;
use mesos_discovery::{Protocol, PublishedPort};

use super::{ApiResult, Call, ok};
use crate::spec::{Invalid, Network, ServiceSpec};

/// The only privileged ports that a tenant may publish. Other machines trust that root runs the rest.
const WEB_PORTS: [u16; 2] = [80, 443];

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

    /// Keeps a tenant from taking the port of a daemon, even while that daemon is down, and from getting the datagrams of another team's clients.
    pub(super) fn check_published_ports(
        &self,
        new: &ServiceSpec,
        old: Option<&ServiceSpec>,
    ) -> Result<(), Invalid> {
        let api_port =
            self.scheduler.framework.webui_url().rsplit_once(':').and_then(|(_, it)| it.parse().ok());
        let master_port = self.scheduler.leader.as_ref().and_then(|it| u16::try_from(it.port).ok());
        let refusal = |network: &Network, it: PublishedPort| {
            if it.port < 1024 && !WEB_PORTS.contains(&it.port)
                || [api_port, master_port].contains(&Some(it.port))
            {
                return Some(format!(
                    "only an admin may publish port {it}; use 80, 443, or a port above 1023 that the masters do not use"
                ));
            }
            // nftables sees who sends from a host port, but not who receives on it.
            (network.is_host() && it.protocol == Protocol::Udp).then(|| {
                format!(
                    "other teams could read the datagrams of port {it} on the host network; use `--network=bridge`, or `network_mode: bridge`"
                )
            })
        };
        let refusals = |spec: &ServiceSpec| {
            let network = &spec.template.network;
            Vec::from_iter(
                network.published_ports().into_iter().filter_map(|(it, _)| Some((it, refusal(network, it)?))),
            )
        };
        // An admin has deployed those.
        let granted = old.map(refusals).unwrap_or_default();
        match refusals(new).into_iter().find(|it| !granted.contains(it)) {
            Some((_, why)) => Err(Invalid::value("/template/network/ports/*/published", why)),
            None => Ok(()),
        }
    }
}
