//! Converts the mutating calls of `/api/v1` to `OperatorRequest`s.

use libprocess::http::StatusCode;
use mesos_api::v1::master::{Call, call};
use mesos_api::v1::offer::{Operation, operation};
use mesos_api::v1::quota::QuotaRequest;
use mesos_api::v1::{AgentId, DrainConfig, DurationInfo, WeightInfo};

use crate::cluster::OperatorRequest;

/// Why an operator call cannot be converted to a request.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error("Failed to validate master::Call: Expecting '{}' to be present", .0.as_str_name().to_lowercase())]
    MissingBody(call::Type),
    #[error("{} is not implemented", .0.as_str_name())]
    NotImplemented(call::Type),
}

impl CallError {
    pub(super) fn status(&self) -> StatusCode {
        match self {
            CallError::MissingBody(_) => StatusCode::BAD_REQUEST,
            CallError::NotImplemented(_) => StatusCode::NOT_IMPLEMENTED,
        }
    }
}

pub(super) fn request_of(call: Call) -> Result<OperatorRequest, CallError> {
    let kind = call.r#type();
    let missing = || CallError::MissingBody(kind);
    if let Some((id, operation)) = conversion(&call) {
        return Ok(OperatorRequest::Convert(id, Box::new(operation)));
    }
    Ok(match kind {
        call::Type::MarkAgentGone => {
            OperatorRequest::MarkGone(call.mark_agent_gone.ok_or_else(missing)?.agent_id)
        }
        call::Type::DrainAgent => {
            let (id, config) = drain(call.drain_agent.ok_or_else(missing)?);
            OperatorRequest::Drain(id, config)
        }
        call::Type::DeactivateAgent => {
            OperatorRequest::Deactivate(call.deactivate_agent.ok_or_else(missing)?.agent_id)
        }
        call::Type::ReactivateAgent => {
            let it = call.reactivate_agent.ok_or_else(missing)?;
            match it.cancel_drain() {
                true => OperatorRequest::CancelDrain(it.agent_id),
                false => OperatorRequest::Reactivate(it.agent_id),
            }
        }
        call::Type::UpdateQuota => {
            let it = call.update_quota.ok_or_else(missing)?;
            OperatorRequest::UpdateQuota { force: it.force(), configs: it.quota_configs }
        }
        call::Type::SetQuota => set_quota(call.set_quota.ok_or_else(missing)?.quota_request),
        call::Type::RemoveQuota => OperatorRequest::RemoveQuota(call.remove_quota.ok_or_else(missing)?.role),
        call::Type::Teardown => OperatorRequest::Teardown(call.teardown.ok_or_else(missing)?.framework_id),
        call::Type::UpdateWeights => update_weights(call.update_weights.ok_or_else(missing)?.weight_infos),
        call::Type::UpdateMaintenanceSchedule => {
            let update = call.update_maintenance_schedule.ok_or_else(missing)?;
            OperatorRequest::UpdateSchedule(update.schedule)
        }
        call::Type::StartMaintenance => {
            OperatorRequest::StartMaintenance(call.start_maintenance.ok_or_else(missing)?.machines)
        }
        call::Type::StopMaintenance => {
            OperatorRequest::StopMaintenance(call.stop_maintenance.ok_or_else(missing)?.machines)
        }
        call::Type::ReserveResources
        | call::Type::UnreserveResources
        | call::Type::CreateVolumes
        | call::Type::DestroyVolumes
        | call::Type::GrowVolume
        | call::Type::ShrinkVolume => return Err(missing()),
        _ => return Err(CallError::NotImplemented(kind)),
    })
}

/// The offer operation that a reservation or volume call requests, with its agent.
fn conversion(call: &Call) -> Option<(AgentId, Operation)> {
    let of = |kind: operation::Type| Operation { r#type: Some(kind.into()), ..Operation::default() };
    match call.r#type() {
        call::Type::ReserveResources => {
            let it = call.reserve_resources.clone()?;
            let reserve = Some(operation::Reserve { source: it.source, resources: it.resources });
            Some((it.agent_id, Operation { reserve, ..of(operation::Type::Reserve) }))
        }
        call::Type::UnreserveResources => {
            let it = call.unreserve_resources.clone()?;
            let unreserve = Some(operation::Unreserve { resources: it.resources });
            Some((it.agent_id, Operation { unreserve, ..of(operation::Type::Unreserve) }))
        }
        call::Type::CreateVolumes => {
            let it = call.create_volumes.clone()?;
            let create = Some(operation::Create { volumes: it.volumes });
            Some((it.agent_id, Operation { create, ..of(operation::Type::Create) }))
        }
        call::Type::DestroyVolumes => {
            let it = call.destroy_volumes.clone()?;
            let destroy = Some(operation::Destroy { volumes: it.volumes });
            Some((it.agent_id, Operation { destroy, ..of(operation::Type::Destroy) }))
        }
        call::Type::GrowVolume => {
            let it = call.grow_volume.clone()?;
            let grow_volume = Some(operation::GrowVolume { volume: it.volume, addition: it.addition });
            Some((it.agent_id?, Operation { grow_volume, ..of(operation::Type::GrowVolume) }))
        }
        call::Type::ShrinkVolume => {
            let it = call.shrink_volume.clone()?;
            let shrink_volume = Some(operation::ShrinkVolume { volume: it.volume, subtract: it.subtract });
            Some((it.agent_id?, Operation { shrink_volume, ..of(operation::Type::ShrinkVolume) }))
        }
        _ => None,
    }
}

/// Trims whitespace around role names.
pub(super) fn update_weights(mut weights: Vec<WeightInfo>) -> OperatorRequest {
    for role in weights.iter_mut().filter_map(|weight| weight.role.as_mut()) {
        *role = role.trim().to_owned();
    }
    OperatorRequest::UpdateWeights(weights)
}

/// The legacy `SET_QUOTA` form, whose guarantees are also its limits.
pub(super) fn set_quota(request: QuotaRequest) -> OperatorRequest {
    OperatorRequest::SetQuota {
        force: request.force(),
        role: request.role().to_owned(),
        guarantee: request.guarantee,
    }
}

fn drain(call: call::DrainAgent) -> (AgentId, DrainConfig) {
    let grace = call.max_grace_period.map(|it| DurationInfo {
        nanoseconds: it.seconds.saturating_mul(1_000_000_000).saturating_add(i64::from(it.nanos)),
    });
    (call.agent_id, DrainConfig { max_grace_period: grace, mark_gone: call.mark_gone })
}
