//! What the calls of `/api/v1` change.

use api::v1::master::{Call, call};
use api::v1::offer::{Operation, operation};
use api::v1::quota::QuotaRequest;
use api::v1::{AgentId, DrainConfig, DurationInfo, WeightInfo};
use libprocess::http::StatusCode;

use crate::cluster::OperatorRequest;

pub(super) fn request_of(call: Call) -> Result<OperatorRequest, (StatusCode, String)> {
    let kind = call.r#type();
    let missing = || {
        let name = kind.as_str_name().to_lowercase();
        let why = format!("Failed to validate master::Call: Expecting '{name}' to be present");
        (StatusCode::BAD_REQUEST, why)
    };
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
            OperatorRequest::Reactivate(call.reactivate_agent.ok_or_else(missing)?.agent_id)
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
        _ => {
            let why = format!("{} is not implemented", kind.as_str_name());
            return Err((StatusCode::NOT_IMPLEMENTED, why));
        }
    })
}

/// The operation on an agent's resources that a call asks for.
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

/// Blanks around the names of roles do not count.
pub(super) fn update_weights(mut weights: Vec<WeightInfo>) -> OperatorRequest {
    for role in weights.iter_mut().filter_map(|weight| weight.role.as_mut()) {
        *role = role.trim().to_owned();
    }
    OperatorRequest::UpdateWeights(weights)
}

/// The old form of a quota: its guarantees are its limits, too.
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
