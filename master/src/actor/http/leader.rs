//! Tells clients which master leads.

use libprocess::Context;
use libprocess::http::{Request, Response, StatusCode};
use mesos_api::v1::MasterInfo;
use mesos_http::json::Object;

use crate::actor::Master;
use crate::redirect::{NotLeading, authority, no_leader, redirect, write_leader};

impl Master {
    /// Returns a redirect or a 503 if this master may not act as leader, and `None` if it may serve the
    /// request.
    pub(crate) fn redirect_if_not_leader(
        &mut self,
        request: &Request,
        ctx: &mut Context<Self>,
    ) -> Option<Response> {
        self.check_lead(ctx).err().map(|not_leading| not_leading.response(request))
    }

    /// Succeeds if this master may act now.
    pub(crate) fn check_lead(&mut self, ctx: &mut Context<Self>) -> Result<(), NotLeading> {
        if self.catch_up(ctx) {
            return Ok(());
        }
        Err(match self.leader_known() {
            // This master's lease has expired, so another master may have been elected.
            _ if self.serves() => NotLeading::NoLeader,
            _ if self.leads => NotLeading::Recovering,
            Some(leader) => NotLeading::Standby(Box::new(leader.clone())),
            None => NotLeading::NoLeader,
        })
    }

    /// The leader as far as this master knows. Ignores a registry entry that names an earlier incarnation of
    /// this master.
    pub(crate) fn leader_known(&self) -> Option<&MasterInfo> {
        let own = &self.cluster.info;
        if self.serves() {
            return Some(own);
        }
        self.leadership.as_ref()?.leader.as_ref().filter(|leader| leader.pid != own.pid)
    }

    /// The leader to report to clients. A master names itself only while its lease is valid.
    fn catch_up_and_find_leader(&mut self, ctx: &mut Context<Self>) -> Option<&MasterInfo> {
        if self.serves() && !self.catch_up(ctx) {
            return None;
        }
        self.leader_known()
    }

    /// `/redirect`: redirects to the leader, which may be this master.
    pub(crate) fn redirect(&mut self, request: Request, ctx: &mut Context<Self>) -> Response {
        if !request.rest.is_empty() {
            return Response::text(StatusCode::NOT_FOUND, "404 Not Found.");
        }
        self.catch_up_and_find_leader(ctx).map_or_else(no_leader, |leader| redirect(&authority(leader)))
    }

    /// `/leader`: the leader, the Raft term, all masters, and the fingerprint of the CA. With `?redirect`, only the leader answers.
    pub(crate) fn leader(&mut self, request: Request, ctx: &mut Context<Self>) -> Response {
        if request.query.contains_key("redirect")
            && let Some(response) = self.redirect_if_not_leader(&request, ctx)
        {
            return response;
        }
        let Some(leader) = self.catch_up_and_find_leader(ctx).cloned() else { return no_leader() };
        let mut out = Vec::new();
        let mut object = Object::new(&mut out);
        object.field("leader", leader.pid());
        write_leader(&mut object, &leader);
        if let Some(leadership) = &self.leadership {
            object.serialize("term", &leadership.term);
            object.serialize("masters", &leadership.masters);
            if let Some(lineage) = leadership.lineage {
                object.serialize("lineage", &lineage.to_string());
            }
        }
        if let Some(keyring) = self.setup.security.managed.as_ref().and_then(|managed| managed.keyring()) {
            object.field("authority", keyring.get().authority.anchor().fingerprint());
        }
        if self.cluster.is_restore_pending() {
            object.serialize("restore_pending", &true);
        }
        object.end();
        request.json(out)
    }
}
