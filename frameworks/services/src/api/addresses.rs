//! `/v2/addresses`, and the ports that tenants may publish. Not part of Marathon's API.

use super::{ApiResult, Call, ok};
use crate::definition::{App, Invalid};

/// The only privileged ports that a tenant may publish. Other machines trust that root runs the rest.
const WEB_PORTS: [u16; 2] = [80, 443];

impl Call<'_, '_> {
    /// Lists the visible services that have a stable address.
    pub(super) fn addresses(&mut self) -> ApiResult {
        // A client asks right after its change, which must not appear confirmed.
        self.marathon.directory.publish(&self.marathon.services);
        let all = self.marathon.directory.table.addresses();
        ok(&all.filter(|(id, _)| self.find(id).is_some()).map(|(_, it)| it).collect::<Vec<_>>())
    }

    /// Keeps a tenant from taking the port of a daemon, even while that daemon is down.
    pub(super) fn check_published_ports(&self, new: &App, old: Option<&App>) -> Result<(), Invalid> {
        let api_port =
            self.marathon.framework.webui_url().rsplit_once(':').and_then(|(_, it)| it.parse().ok());
        let master_port = self.marathon.leader.as_ref().and_then(|it| u16::try_from(it.port).ok());
        let granted = old.map(App::published_ports).unwrap_or_default();
        for (it, _) in new.published_ports() {
            let is_reserved = it.port < 1024 && !WEB_PORTS.contains(&it.port)
                || [api_port, master_port].contains(&Some(it.port));
            if is_reserved && !granted.iter().any(|(old, _)| *old == it) {
                let why = format!(
                    "only an admin may publish port {it}; use 80, 443, or a port above 1023 that the masters do not use"
                );
                return Err(Invalid::value("/extensions/network/ports", why));
            }
        }
        Ok(())
    }
}
