//! Mesos's classic endpoints for operators, which tools of its early years use: `/quota`, `/weights`, `/reserve` and others.

use api::json::{from_slice, from_value};
use api::schema::Described;
use api::v1::maintenance::Schedule;
use api::v1::master::Call;
use api::v1::master::call::{
    CreateVolumes, DestroyVolumes, ReserveResources, StartMaintenance, Type, UnreserveResources,
    UpdateWeights,
};
use api::v1::quota::QuotaRequest;
use libprocess::http::{Answer, Method, Request, Response, StatusCode};
use libprocess::{Context, quoted};
use serde_json::{Value, json};

use super::{changes, reads, status_of, status_of_set_quota};
use crate::actor::Master;
use crate::cluster::OperatorRequest;
use crate::http::views::Snapshot;

/// A change, or why the request is malformed.
type Read = Result<OperatorRequest, String>;

impl Master {
    /// `/weights`: those that were set; with `PUT` it sets them.
    pub(crate) fn weights(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        match request.method {
            Method::PUT => self.change_by(&request, ctx, |request| {
                let weights: UpdateWeights = list("weight_infos", &request.body)?;
                Ok(changes::update_weights(weights.weight_infos))
            }),
            _ => self.show(request, &[Method::GET, Method::PUT], ctx, |seen| {
                api::json::to_vec(&reads::weights(seen))
            }),
        }
    }

    /// `/quota`: all quotas; with `POST` it sets one, with `DELETE /quota/<role>` it removes one.
    pub(crate) fn quota(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        match request.method {
            Method::POST => self.change_by(&request, ctx, |request| {
                let asked: QuotaRequest = from_slice(&request.body)
                    .map_err(|error| format!("Failed to parse set quota request JSON: {error}"))?;
                Ok(changes::set_quota(asked))
            }),
            Method::DELETE => self.change_by(&request, ctx, |request| match &*request.rest {
                [] => Err("Expecting the role in the path: /quota/ROLE".to_owned()),
                parts => Ok(OperatorRequest::RemoveQuota(parts.join("/"))),
            }),
            _ => self.show(request, &[Method::GET, Method::POST, Method::DELETE], ctx, |seen| {
                api::json::to_vec(&reads::quota(seen))
            }),
        }
    }

    /// `/maintenance/schedule`: the schedule; with `POST` it replaces it.
    pub(crate) fn maintenance_schedule(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        match request.method {
            Method::POST => self.change_by(&request, ctx, |request| {
                let schedule: Schedule = from_slice(&request.body)
                    .map_err(|error| format!("Failed to parse the schedule: {error}"))?;
                Ok(OperatorRequest::UpdateSchedule(schedule))
            }),
            _ => self.show(request, &[Method::GET, Method::POST], ctx, |seen| {
                api::json::to_vec(&reads::schedule(seen))
            }),
        }
    }

    /// `/maintenance/status`: machines that are draining or down.
    pub(crate) fn maintenance_states(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.turn_away(&request, ctx) {
            return elsewhere.into();
        }
        self.maintenance_status(self.rights(&request), ctx)
            .map(move |status| request.json(api::json::to_vec(&status)))
            .into()
    }

    /// `/machine/down`: a list of machines.
    pub(crate) fn machine_down(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.change_by(&request, ctx, |request| Ok(OperatorRequest::StartMaintenance(machines(request)?)))
    }

    /// `/machine/up`: a list of machines.
    pub(crate) fn machine_up(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.change_by(&request, ctx, |request| Ok(OperatorRequest::StopMaintenance(machines(request)?)))
    }

    /// `/teardown`: a form with `frameworkId`.
    pub(crate) fn teardown(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.change_by(&request, ctx, |request| {
            Ok(OperatorRequest::Teardown(field(request, "frameworkId")?.into()))
        })
    }

    /// `/reserve`: a form with `slaveId`, `resources` and perhaps `source`.
    pub(crate) fn reserve(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.change_by(&request, ctx, |request| {
            let mut reserve: ReserveResources = converted(request, "resources")?;
            if request.form().contains_key("source") {
                reserve.source = converted::<ReserveResources>(request, "source")?.source;
            }
            operation(Call { reserve_resources: Some(reserve), ..of(Type::ReserveResources) })
        })
    }

    /// `/unreserve`: a form with `slaveId` and `resources`.
    pub(crate) fn unreserve(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.change_by(&request, ctx, |request| {
            let unreserve: UnreserveResources = converted(request, "resources")?;
            operation(Call { unreserve_resources: Some(unreserve), ..of(Type::UnreserveResources) })
        })
    }

    /// `/create-volumes`: a form with `slaveId` and `volumes`.
    pub(crate) fn create_volumes(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.change_by(&request, ctx, |request| {
            let create: CreateVolumes = converted(request, "volumes")?;
            operation(Call { create_volumes: Some(create), ..of(Type::CreateVolumes) })
        })
    }

    /// `/destroy-volumes`: a form with `slaveId` and `volumes`.
    pub(crate) fn destroy_volumes(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.change_by(&request, ctx, |request| {
            let destroy: DestroyVolumes = converted(request, "volumes")?;
            operation(Call { destroy_volumes: Some(destroy), ..of(Type::DestroyVolumes) })
        })
    }

    fn change_by(
        &mut self,
        request: &Request,
        ctx: &mut Context<Self>,
        read: impl FnOnce(&Request) -> Read,
    ) -> Answer {
        if let Some(elsewhere) = self.turn_away(request, ctx) {
            return elsewhere.into();
        }
        match read(request) {
            Ok(change @ OperatorRequest::SetQuota { .. }) => {
                self.change(request, change, status_of_set_quota, ctx)
            }
            Ok(change) => self.change(request, change, status_of, ctx),
            Err(why) => Response::text(StatusCode::BAD_REQUEST, why).into(),
        }
    }

    fn show(
        &mut self,
        request: Request,
        methods: &[Method],
        ctx: &mut Context<Self>,
        render: fn(&Snapshot) -> Vec<u8>,
    ) -> Answer {
        if !matches!(request.method, Method::GET | Method::HEAD) {
            return Response::method_not_allowed(methods, &request.method).into();
        }
        self.render(request, ctx, render)
    }
}

fn of(kind: Type) -> Call {
    Call { r#type: Some(kind.into()), ..Call::default() }
}

fn operation(call: Call) -> Read {
    changes::request_of(call).map_err(|(_, why)| why)
}

/// Reads the JSON list in a body as the field `name` of a message.
fn list<M: Described>(name: &str, body: &[u8]) -> Result<M, String> {
    let value: Value = serde_json::from_slice(body)
        .map_err(|error| format!("Failed to parse '{}': {error}", quoted(&String::from_utf8_lossy(body))))?;
    if !value.is_array() {
        return Err("Expecting a list".to_owned());
    }
    from_value(&json!({ name: value })).map_err(|error| error.to_string())
}

fn machines(request: &Request) -> Result<Vec<api::v1::MachineId>, String> {
    Ok(list::<StartMaintenance>("machines", &request.body)?.machines)
}

fn field(request: &Request, name: &str) -> Result<String, String> {
    let value = request.form().remove(name).filter(|value| !value.is_empty());
    value.ok_or_else(|| format!("Missing '{name}' in the form in the body: {name}=..."))
}

/// Reads `slaveId` and a list of resources as a call.
fn converted<M: Described>(request: &Request, name: &str) -> Result<M, String> {
    let agent = field(request, "slaveId")?;
    let resources: Value = serde_json::from_str(&field(request, name)?)
        .map_err(|error| format!("Failed to parse '{name}': {error}"))?;
    let call = json!({ "agent_id": { "value": agent }, name: resources });
    from_value(&call).map_err(|error| format!("Failed to parse '{name}': {error}"))
}
