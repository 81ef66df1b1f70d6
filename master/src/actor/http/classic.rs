//! The v0 operator endpoints of Apache Mesos, used by older tools: `/quota`, `/weights`, `/reserve` and
//! others.

use libprocess::http::{Answer, Method, Request, Response, StatusCode};
use libprocess::{Context, quoted};
use mesos_api::json::{JsonError, from_slice, from_value};
use mesos_api::schema::Described;
use mesos_api::v1::maintenance::Schedule;
use mesos_api::v1::master::Call;
use mesos_api::v1::master::call::{
    CreateVolumes, DestroyVolumes, ReserveResources, StartMaintenance, Type, UnreserveResources,
    UpdateWeights,
};
use mesos_api::v1::quota::QuotaRequest;
use serde_json::{Value, json};

use super::changes;
use super::operator::{status_of, status_of_set_quota};
use crate::actor::Master;
use crate::cluster::OperatorRequest;
use crate::snapshot::Snapshot;
use crate::views::reads;

/// Why a request is malformed. The response is 400 Bad Request.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("Failed to parse set quota request JSON: {error}")]
    InvalidQuota {
        #[source]
        error: JsonError,
    },
    #[error("Expecting the role in the path: /quota/ROLE")]
    MissingRole,
    #[error("Failed to parse the schedule: {error}")]
    InvalidSchedule {
        #[source]
        error: JsonError,
    },
    #[error("Failed to parse '{}': {error}", quoted(body))]
    BodyNotJson {
        body: String,
        #[source]
        error: serde_json::Error,
    },
    #[error(r#"Expecting an integer for each role, as in {{"eng":10}}: {}"#, quoted(.0))]
    InvalidPriorities(serde_json::Error),
    #[error("Expecting a list")]
    NotAList,
    #[error("Missing '{name}' in the form in the body: {name}=...")]
    MissingField { name: &'static str },
    #[error("Failed to parse '{name}': {error}")]
    FieldNotJson {
        name: &'static str,
        #[source]
        error: serde_json::Error,
    },
    #[error("Failed to parse '{name}': {error}")]
    InvalidField {
        name: &'static str,
        #[source]
        error: JsonError,
    },
    #[error(transparent)]
    InvalidList(JsonError),
    #[error(transparent)]
    Call(#[from] changes::CallError),
}

/// The parsed request, or why it is malformed.
type ParsedRequest = Result<OperatorRequest, RequestError>;

impl Master {
    /// `/weights`: `GET` lists the explicitly set weights, `PUT` updates them.
    pub(crate) fn weights(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        match request.method {
            Method::PUT => self.change_by(&request, ctx, |request| {
                let weights: UpdateWeights = list("weight_infos", &request.body)?;
                Ok(changes::update_weights(weights.weight_infos))
            }),
            _ => self.show(request, &[Method::GET, Method::PUT], ctx, |seen| {
                mesos_api::json::to_vec(&reads::weights(seen))
            }),
        }
    }

    /// `/priorities`: `GET` lists the priorities that are not 0, `PUT` updates them. Not in Apache Mesos.
    pub(crate) fn priorities(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        match request.method {
            Method::PUT => self.change_by(&request, ctx, |request| {
                let by_role =
                    serde_json::from_slice(&request.body).map_err(RequestError::InvalidPriorities)?;
                Ok(OperatorRequest::UpdatePriorities(by_role))
            }),
            _ => self.show(request, &[Method::GET, Method::PUT], ctx, |seen| {
                let mut priorities = seen.policy.priorities();
                priorities.retain(|role, _| seen.permissions.allow(mesos_auth::Action::ViewRole, Some(role)));
                json!(priorities).to_string().into_bytes()
            }),
        }
    }

    /// `/quota`: `GET` lists all quotas, `POST` sets one, `DELETE /quota/<role>` removes one.
    pub(crate) fn quota(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        match request.method {
            Method::POST => self.change_by(&request, ctx, |request| {
                let asked: QuotaRequest =
                    from_slice(&request.body).map_err(|error| RequestError::InvalidQuota { error })?;
                Ok(changes::set_quota(asked))
            }),
            Method::DELETE => self.change_by(&request, ctx, |request| match &*request.rest {
                [] => Err(RequestError::MissingRole),
                parts => Ok(OperatorRequest::RemoveQuota(parts.join("/"))),
            }),
            _ => self.show(request, &[Method::GET, Method::POST, Method::DELETE], ctx, |seen| {
                mesos_api::json::to_vec(&reads::quota(seen))
            }),
        }
    }

    /// `/maintenance/schedule`: `GET` returns the schedule, `POST` replaces it.
    pub(crate) fn maintenance_schedule(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        match request.method {
            Method::POST => self.change_by(&request, ctx, |request| {
                let schedule: Schedule =
                    from_slice(&request.body).map_err(|error| RequestError::InvalidSchedule { error })?;
                Ok(OperatorRequest::UpdateSchedule(schedule))
            }),
            _ => self.show(request, &[Method::GET, Method::POST], ctx, |seen| {
                mesos_api::json::to_vec(&reads::schedule(seen))
            }),
        }
    }

    /// `/maintenance/status`: machines that are draining or down.
    pub(crate) fn maintenance_states(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.redirect_if_not_leader(&request, ctx) {
            return elsewhere.into();
        }
        self.maintenance_status(self.permissions(&request), ctx)
            .map(move |status| request.json(mesos_api::json::to_vec(&status)))
            .into()
    }

    /// `/machine/down`: starts maintenance on the listed machines.
    pub(crate) fn machine_down(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.change_by(&request, ctx, |request| Ok(OperatorRequest::StartMaintenance(machines(request)?)))
    }

    /// `/machine/up`: stops maintenance on the listed machines.
    pub(crate) fn machine_up(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.change_by(&request, ctx, |request| Ok(OperatorRequest::StopMaintenance(machines(request)?)))
    }

    /// `/teardown`: a form with `frameworkId`.
    pub(crate) fn teardown(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.change_by(&request, ctx, |request| {
            Ok(OperatorRequest::Teardown(field(request, "frameworkId")?.into()))
        })
    }

    /// `/reserve`: a form with `slaveId`, `resources` and an optional `source`.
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
        read: impl FnOnce(&Request) -> ParsedRequest,
    ) -> Answer {
        if let Some(elsewhere) = self.redirect_if_not_leader(request, ctx) {
            return elsewhere.into();
        }
        match read(request) {
            Ok(change @ OperatorRequest::SetQuota { .. }) => {
                self.change(request, change, status_of_set_quota, ctx)
            }
            Ok(change) => self.change(request, change, status_of, ctx),
            Err(why) => Response::text(StatusCode::BAD_REQUEST, why.to_string()).into(),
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

fn operation(call: Call) -> ParsedRequest {
    Ok(changes::request_of(call)?)
}

/// Parses a JSON array in `body` as the repeated field `name` of a message.
fn list<M: Described>(name: &str, body: &[u8]) -> Result<M, RequestError> {
    let value: Value = serde_json::from_slice(body).map_err(|error| RequestError::BodyNotJson {
        body: String::from_utf8_lossy(body).to_string(),
        error,
    })?;
    if !value.is_array() {
        return Err(RequestError::NotAList);
    }
    from_value(&json!({ name: value })).map_err(RequestError::InvalidList)
}

fn machines(request: &Request) -> Result<Vec<mesos_api::v1::MachineId>, RequestError> {
    Ok(list::<StartMaintenance>("machines", &request.body)?.machines)
}

fn field(request: &Request, name: &'static str) -> Result<String, RequestError> {
    let value = request.form().remove(name).filter(|value| !value.is_empty());
    value.ok_or(RequestError::MissingField { name })
}

/// Builds a call from the form fields `slaveId` and `name`, which holds a JSON array of resources.
fn converted<M: Described>(request: &Request, name: &'static str) -> Result<M, RequestError> {
    let agent = field(request, "slaveId")?;
    let resources: Value = serde_json::from_str(&field(request, name)?)
        .map_err(|error| RequestError::FieldNotJson { name, error })?;
    let call = json!({ "agent_id": { "value": agent }, name: resources });
    from_value(&call).map_err(|error| RequestError::InvalidField { name, error })
}
