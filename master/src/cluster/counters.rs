//! The names of the master's counters, which are all registered as 0 at startup. Task counters by source and
//! reason are created on first use.

use std::borrow::Cow;

use mesos_api::v1::OperationState;
use mesos_api::v1::offer::operation::Type;

pub(crate) const COUNTERS: &[&str] = &[
    "master/dropped_messages",
    "master/http_cache_hits",
    "master/invalid_executor_to_framework_messages",
    "master/invalid_framework_to_executor_messages",
    "master/invalid_operation_status_update_acknowledgements",
    "master/invalid_status_update_acknowledgements",
    "master/invalid_status_updates",
    "master/messages_authenticate",
    "master/messages_deactivate_framework",
    "master/messages_decline_offers",
    "master/messages_executor_to_framework",
    "master/messages_exited_executor",
    "master/messages_framework_to_executor",
    "master/messages_kill_task",
    "master/messages_launch_tasks",
    "master/invalid_operation_status_updates",
    "master/messages_operation_status_update",
    "master/messages_operation_status_update_acknowledgement",
    "master/messages_reconcile_operations",
    "master/messages_reconcile_tasks",
    "master/messages_register_framework",
    "master/messages_register_slave",
    "master/messages_reregister_framework",
    "master/messages_reregister_slave",
    "master/messages_resource_request",
    "master/messages_revive_offers",
    "master/messages_status_update",
    "master/messages_status_update_acknowledgement",
    "master/messages_suppress_offers",
    "master/messages_unregister_framework",
    "master/messages_unregister_slave",
    "master/messages_update_slave",
    "master/recovery_slave_removals",
    "master/slave_registrations",
    "master/slave_removals",
    "master/slave_removals/reason_registered",
    "master/slave_removals/reason_unhealthy",
    "master/slave_removals/reason_unregistered",
    "master/slave_reregistrations",
    "master/slave_reregistrations_put_off",
    // Legacy names of `slave_unreachable_…`, which monitoring systems still read.
    "master/slave_shutdowns_canceled",
    "master/slave_shutdowns_completed",
    "master/slave_shutdowns_scheduled",
    "master/slave_unreachable_canceled",
    "master/slave_unreachable_completed",
    "master/slave_unreachable_scheduled",
    "master/tasks_dropped",
    "master/tasks_error",
    "master/tasks_failed",
    "master/tasks_finished",
    "master/tasks_gone",
    "master/tasks_gone_by_operator",
    "master/tasks_killed",
    "master/tasks_lost",
    "master/valid_executor_to_framework_messages",
    "master/valid_framework_to_executor_messages",
    "master/valid_operation_status_update_acknowledgements",
    "master/valid_operation_status_updates",
    "master/valid_status_update_acknowledgements",
    "master/valid_status_updates",
];

/// The operation types that have their own metrics.
pub(crate) const OPERATIONS: [Type; 8] = [
    Type::Reserve,
    Type::Unreserve,
    Type::Create,
    Type::Destroy,
    Type::GrowVolume,
    Type::ShrinkVolume,
    Type::CreateDisk,
    Type::DestroyDisk,
];

/// The terminal operation states.
const TERMINAL_STATES: [OperationState; 5] = [
    OperationState::OperationFinished,
    OperationState::OperationFailed,
    OperationState::OperationError,
    OperationState::OperationDropped,
    OperationState::OperationGoneByOperator,
];

/// Returns the counters for an operation that reached `state`: the overall counter and the per-type counter.
/// Empty for non-terminal states.
pub(crate) fn for_terminal_state(
    kind: Type,
    state: OperationState,
) -> impl Iterator<Item = Cow<'static, str>> {
    let is_counted = TERMINAL_STATES.contains(&state);
    let state = state.as_str_name().trim_start_matches("OPERATION_").to_ascii_lowercase();
    let of_kind = OPERATIONS.contains(&kind).then(|| format!("master/operations/{}/{state}", name(kind)));
    [Some(format!("master/operations/{state}")), of_kind]
        .into_iter()
        .flatten()
        .filter(move |_| is_counted)
        .map(Cow::Owned)
}

/// Returns the name of an operation type in metrics.
pub(crate) fn name(kind: Type) -> String {
    kind.as_str_name().to_ascii_lowercase()
}

/// Returns all counters that are registered at startup.
pub(crate) fn all() -> impl Iterator<Item = Cow<'static, str>> {
    let ends = OPERATIONS
        .into_iter()
        .flat_map(|kind| TERMINAL_STATES.into_iter().flat_map(move |end| for_terminal_state(kind, end)));
    COUNTERS.iter().map(|name| Cow::Borrowed(*name)).chain(ends)
}
