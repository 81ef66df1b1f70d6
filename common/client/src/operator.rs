//! Typed calls of the v1 operator API (`POST /api/v1`) of masters and agents.

use mesos_api::json;
use mesos_api::v1::master::{Call, call};
use mesos_api::v1::{agent, master};
use mesos_detector::HostPort;

use crate::{Client, Error, HttpClient};

pub(crate) const PATH: &str = "/api/v1";

/// A master's successful response to an operator call.
#[derive(Debug, PartialEq)]
pub enum Reply<T> {
    /// `200 OK` with a body.
    Response(T),
    /// `200 OK` or `202 Accepted` without a body.
    Empty,
    /// `202 Accepted` with a note for the user: the change is requested, but not confirmed yet.
    Pending(String),
}

impl<T: Default> Reply<T> {
    /// The response, or the default value if there is none.
    pub fn into_response(self) -> T {
        match self {
            Reply::Response(response) => response,
            Reply::Empty | Reply::Pending(_) => T::default(),
        }
    }
}

/// A master operator call. Implemented for [`Call`], for [`call::Type`] (calls without a payload), and for payloads such as
/// [`call::Teardown`], so that a call's type and payload cannot disagree.
pub trait IntoCall {
    /// The complete message.
    fn into_call(self) -> Call;
}

impl IntoCall for Call {
    fn into_call(self) -> Call {
        self
    }
}

impl IntoCall for call::Type {
    fn into_call(self) -> Call {
        Call { r#type: Some(self.into()), ..Call::default() }
    }
}

macro_rules! payloads {
    ($($name:ident => $field:ident,)*) => {$(
        impl IntoCall for call::$name {
            fn into_call(self) -> Call {
                Call { $field: Some(self), ..call::Type::$name.into_call() }
            }
        }
    )*};
}

payloads! {
    CreateVolumes => create_volumes,
    DeactivateAgent => deactivate_agent,
    DestroyVolumes => destroy_volumes,
    DrainAgent => drain_agent,
    GetMetrics => get_metrics,
    GrowVolume => grow_volume,
    ListFiles => list_files,
    MarkAgentGone => mark_agent_gone,
    ReactivateAgent => reactivate_agent,
    ReadFile => read_file,
    RemoveQuota => remove_quota,
    ReserveResources => reserve_resources,
    SetLoggingLevel => set_logging_level,
    SetQuota => set_quota,
    ShrinkVolume => shrink_volume,
    StartMaintenance => start_maintenance,
    StopMaintenance => stop_maintenance,
    Teardown => teardown,
    UnreserveResources => unreserve_resources,
    UpdateMaintenanceSchedule => update_maintenance_schedule,
    UpdateQuota => update_quota,
    UpdateWeights => update_weights,
}

impl Client {
    /// Sends an operator call to the leading master. The call is retried only while no leader has accepted it.
    ///
    /// # Errors
    /// [`Error::NoResponse`] or [`Error::NotHttp`], after which the call may have been applied;
    /// [`Error::OperatorResponse`], and the errors of [`get`](Self::get).
    pub fn call(&self, call: impl IntoCall) -> Result<Reply<master::Response>, Error> {
        Ok(match self.call_json(&json::to_string(&call.into_call()))? {
            Reply::Response(body) => Reply::Response(json::from_slice(body.as_bytes())?),
            Reply::Empty => Reply::Empty,
            Reply::Pending(note) => Reply::Pending(note),
        })
    }

    /// Like [`call`](Self::call), but passes JSON text through unchanged in both directions.
    ///
    /// # Errors
    /// [`Error::NoResponse`] or [`Error::NotHttp`], after which the call may have been applied;
    /// the errors of [`get`](Self::get).
    pub fn call_json(&self, call: &str) -> Result<Reply<String>, Error> {
        let response = self.post_to_leader(PATH, call)?;
        Ok(match response.status {
            200 | 202 if response.body.is_empty() => Reply::Empty,
            202 => Reply::Pending(response.body.trim().to_owned()),
            _ => Reply::Response(response.into_ok_body()?),
        })
    }
}

impl HttpClient {
    /// Sends an operator call directly to an agent, with the credentials of [`for_agents`](Self::for_agents). An empty
    /// body gives the default response.
    ///
    /// # Errors
    /// [`Error::Api`] unless the status is 200, [`Error::OperatorResponse`], and the errors of [`send`](Self::send).
    pub fn call_agent(&self, agent: &HostPort, call: &agent::Call) -> Result<agent::Response, Error> {
        let body = self.for_agents().send(agent, "POST", PATH, &json::to_string(call))?.into_ok_body()?;
        Ok(if body.is_empty() { agent::Response::default() } else { json::from_slice(body.as_bytes())? })
    }
}
