//! Stateless validation of scheduler calls.

use libprocess::quoted;
use mesos_api::v1::scheduler::Call;
use mesos_api::v1::scheduler::call::Type;
use mesos_api::v1::{FrameworkId, FrameworkInfo};

use super::limits::{self, LimitError};

/// Why a scheduler call is malformed.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum CallError {
    #[error("'framework_id' differs from 'update_framework.framework_info.id'")]
    UpdateIdMismatch,
    #[error("'framework_id' differs from 'subscribe.framework_info.id'")]
    SubscribeIdMismatch,
    #[error(
        "Authenticated principal '{}' does not match principal '{}' set in `FrameworkInfo`",
        quoted(authenticated),
        quoted(claimed)
    )]
    PrincipalMismatch { authenticated: String, claimed: String },
    #[error("Expecting '{name}' to be present")]
    MissingField { name: &'static str },
    #[error("Not a valid UUID: it has {length} bytes instead of 16")]
    InvalidUuid { length: usize },
    #[error(transparent)]
    Limit(#[from] LimitError),
}

/// Validates a v1 call. `principal` is the authenticated principal.
pub(crate) fn scheduler(call: &Call, principal: Option<&str>) -> Result<(), CallError> {
    let Some(raw) = call.r#type else { return Err(expecting("type")) };
    let Ok(kind) = Type::try_from(raw) else { return Ok(()) };
    limits::call(call)?;
    if kind == Type::Subscribe {
        let subscribe = call.subscribe.as_ref().ok_or_else(|| expecting("subscribe"))?;
        return subscription(call.framework_id.as_ref(), &subscribe.framework_info, principal);
    }
    let Some(framework_id) = &call.framework_id else {
        return Err(expecting("framework_id"));
    };
    let present = |set: bool, name: &'static str| if set { Ok(()) } else { Err(expecting(name)) };
    match kind {
        Type::Accept => present(call.accept.is_some(), "accept"),
        Type::Decline => present(call.decline.is_some(), "decline"),
        Type::AcceptInverseOffers => present(call.accept_inverse_offers.is_some(), "accept_inverse_offers"),
        Type::DeclineInverseOffers => {
            present(call.decline_inverse_offers.is_some(), "decline_inverse_offers")
        }
        Type::Kill => present(call.kill.is_some(), "kill"),
        Type::Shutdown => present(call.shutdown.is_some(), "shutdown"),
        Type::Acknowledge => {
            let acknowledge = call.acknowledge.as_ref().ok_or_else(|| expecting("acknowledge"))?;
            uuid(&acknowledge.uuid)
        }
        Type::AcknowledgeOperationStatus => {
            let acknowledge = call
                .acknowledge_operation_status
                .as_ref()
                .ok_or_else(|| expecting("acknowledge_operation_status"))?;
            uuid(&acknowledge.uuid)?;
            present(acknowledge.agent_id.is_some(), "acknowledge_operation_status.agent_id")
        }
        Type::Reconcile => present(call.reconcile.is_some(), "reconcile"),
        Type::ReconcileOperations => present(call.reconcile_operations.is_some(), "reconcile_operations"),
        Type::Message => present(call.message.is_some(), "message"),
        Type::Request => present(call.request.is_some(), "request"),
        Type::UpdateFramework => {
            let update = call.update_framework.as_ref().ok_or_else(|| expecting("update_framework"))?;
            if update.framework_info.id.as_ref() == Some(framework_id) {
                Ok(())
            } else {
                Err(CallError::UpdateIdMismatch)
            }
        }
        Type::Unknown | Type::Subscribe | Type::Teardown | Type::Revive | Type::Suppress => Ok(()),
    }
}

/// Validates the framework ID and principal of a SUBSCRIBE. An empty ID, which some drivers send, counts as
/// unset.
pub(crate) fn subscription(
    id: Option<&FrameworkId>,
    info: &FrameworkInfo,
    principal: Option<&str>,
) -> Result<(), CallError> {
    let given = |id: Option<&FrameworkId>| id.map(|id| id.value.clone()).filter(|id| !id.is_empty());
    if given(id) != given(info.id.as_ref()) {
        return Err(CallError::SubscribeIdMismatch);
    }
    matching_principal(principal, info.principal.as_deref())
}

/// Checks that the principal in `FrameworkInfo`, if set, matches the authenticated principal.
pub(crate) fn matching_principal(
    authenticated: Option<&str>,
    claimed: Option<&str>,
) -> Result<(), CallError> {
    match (authenticated, claimed) {
        (Some(authenticated), Some(claimed)) if authenticated != claimed => {
            Err(CallError::PrincipalMismatch {
                authenticated: authenticated.to_string(),
                claimed: claimed.to_string(),
            })
        }
        _ => Ok(()),
    }
}

fn expecting(name: &'static str) -> CallError {
    CallError::MissingField { name }
}

fn uuid(bytes: &[u8]) -> Result<(), CallError> {
    if bytes.len() == 16 { Ok(()) } else { Err(CallError::InvalidUuid { length: bytes.len() }) }
}

#[cfg(test)]
mod tests {
    use mesos_api::v1::scheduler::call;

    use super::*;

    fn call(kind: Type) -> Call {
        Call { r#type: Some(kind.into()), framework_id: Some("f".into()), ..Call::default() }
    }

    #[test]
    fn each_call_needs_its_body() {
        for kind in [
            Type::Accept,
            Type::Decline,
            Type::AcceptInverseOffers,
            Type::DeclineInverseOffers,
            Type::Kill,
            Type::Shutdown,
            Type::Acknowledge,
            Type::AcknowledgeOperationStatus,
            Type::Reconcile,
            Type::ReconcileOperations,
            Type::Message,
            Type::Request,
            Type::UpdateFramework,
            Type::Subscribe,
        ] {
            let expected = format!("Expecting '{}' to be present", kind.as_str_name().to_ascii_lowercase());
            assert_eq!(scheduler(&call(kind), None).unwrap_err().to_string(), expected);
        }
        for kind in [Type::Teardown, Type::Revive, Type::Suppress] {
            assert_eq!(scheduler(&call(kind), None), Ok(()));
        }
    }

    #[test]
    fn all_calls_but_subscribe_need_a_framework_id() {
        let anonymous = Call { r#type: Some(Type::Revive.into()), ..Call::default() };
        assert_eq!(scheduler(&anonymous, None), Err(CallError::MissingField { name: "framework_id" }));
        assert_eq!(scheduler(&Call::default(), None), Err(CallError::MissingField { name: "type" }));
    }

    #[test]
    fn acknowledgements_need_a_valid_uuid() {
        let mut acknowledge = call(Type::Acknowledge);
        acknowledge.acknowledge = Some(call::Acknowledge { uuid: vec![1, 2], ..Default::default() });
        let error = scheduler(&acknowledge, None).unwrap_err().to_string();
        assert!(error.contains("2 bytes instead of 16"), "{error:?}");
    }

    #[test]
    fn a_subscription_cannot_claim_another_principal() {
        let mut subscribe = call(Type::Subscribe);
        subscribe.framework_id = None;
        let framework_info = FrameworkInfo { principal: Some("eve".into()), ..Default::default() };
        subscribe.subscribe = Some(call::Subscribe { framework_info, ..Default::default() });
        assert_eq!(scheduler(&subscribe, None), Ok(()));
        assert!(scheduler(&subscribe, Some("bob")).is_err());
    }

    #[test]
    fn an_empty_id_counts_as_none() {
        let info = |id: Option<&str>| FrameworkInfo { id: id.map(Into::into), ..Default::default() };
        let (empty, some) = (FrameworkId::from(""), FrameworkId::from("f"));
        assert_eq!(subscription(None, &info(Some("")), None), Ok(()));
        assert_eq!(subscription(Some(&empty), &info(None), None), Ok(()));
        assert_eq!(subscription(Some(&some), &info(Some("f")), None), Ok(()));
        assert!(subscription(Some(&some), &info(None), None).is_err());
    }
}
