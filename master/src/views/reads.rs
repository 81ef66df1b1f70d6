//! The read-only calls of `/api/v1`: agents, frameworks, tasks, roles, weights, quotas and maintenance.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesos_api::resources::{Name, Quantities, Scalar};
use mesos_api::secrets::HideSecrets;
use mesos_api::v1::allocator::InverseOfferStatus;
use mesos_api::v1::machine_info::Mode;
use mesos_api::v1::maintenance::cluster_status::DrainingMachine;
use mesos_api::v1::maintenance::{ClusterStatus, Schedule};
use mesos_api::v1::master::response::{Type, get_agents, get_executors, get_frameworks};
use mesos_api::v1::master::{Response, call, response};
use mesos_api::v1::quota::{QuotaConfig, QuotaInfo, QuotaStatus};
use mesos_api::v1::{AgentId, FrameworkId, InverseOffer, Resource, Role, WeightInfo, value};
use mesos_auth::Action;

use crate::cluster::records::agent::{Agent, machine_of};
use crate::cluster::records::framework::Framework;
use crate::cluster::records::sums::sum;
use crate::cluster::records::task::TaskRecord;
use crate::cluster::time_info;
use crate::snapshot::{Snapshot, sees_framework};
use crate::views::roles;

/// The frameworks' responses to inverse offers, by agent.
pub(crate) type InverseOfferStatuses = BTreeMap<AgentId, BTreeMap<FrameworkId, InverseOfferStatus>>;

/// Whether a call reads only a few registry entries. Such a call does its own authorization, so tasks need no
/// filtering, and running it inline is cheaper than waking a thread.
pub(crate) fn is_of_registry(kind: call::Type) -> bool {
    matches!(kind, call::Type::GetWeights | call::Type::GetQuota | call::Type::GetMaster)
}

/// The function that renders the response, or `None` if the call does not read cluster state.
pub(crate) fn reader(kind: call::Type) -> Option<fn(&Snapshot) -> Response> {
    Some(match kind {
        call::Type::GetAgents => |seen| Response {
            r#type: Some(Type::GetAgents.into()),
            get_agents: Some(agents(seen)),
            ..Default::default()
        },
        call::Type::GetFrameworks => |seen| Response {
            r#type: Some(Type::GetFrameworks.into()),
            get_frameworks: Some(frameworks(seen)),
            ..Default::default()
        },
        call::Type::GetExecutors => |seen| Response {
            r#type: Some(Type::GetExecutors.into()),
            get_executors: Some(executors(seen)),
            ..Default::default()
        },
        call::Type::GetTasks => |seen| Response {
            r#type: Some(Type::GetTasks.into()),
            get_tasks: Some(tasks(seen)),
            ..Default::default()
        },
        call::Type::GetOperations => |seen| {
            let operations = seen.agents.values().flat_map(|agent| agent.operations.values());
            Response {
                r#type: Some(Type::GetOperations.into()),
                get_operations: Some(response::GetOperations {
                    operations: operations.map(|it| (**it).clone()).collect(),
                }),
                ..Default::default()
            }
        },
        call::Type::GetRoles => |seen| Response {
            r#type: Some(Type::GetRoles.into()),
            get_roles: Some(response::GetRoles {
                roles: roles::roles(seen).into_iter().map(|(name, it)| role(name, it)).collect(),
            }),
            ..Default::default()
        },
        call::Type::GetWeights => |seen| Response {
            r#type: Some(Type::GetWeights.into()),
            get_weights: Some(response::GetWeights { weight_infos: weights(seen) }),
            ..Default::default()
        },
        call::Type::GetQuota => |seen| Response {
            r#type: Some(Type::GetQuota.into()),
            get_quota: Some(response::GetQuota { status: quota(seen) }),
            ..Default::default()
        },
        call::Type::GetMaster => |seen| Response {
            r#type: Some(Type::GetMaster.into()),
            get_master: Some(response::GetMaster {
                master_info: Some(seen.info.clone()),
                start_time: Some(seen.started.as_secs_f64()),
                elected_time: seen.elected.map(|at| at.as_secs_f64()),
            }),
            ..Default::default()
        },
        call::Type::GetMaintenanceSchedule => |seen| Response {
            r#type: Some(Type::GetMaintenanceSchedule.into()),
            get_maintenance_schedule: Some(response::GetMaintenanceSchedule { schedule: schedule(seen) }),
            ..Default::default()
        },
        _ => return None,
    })
}

/// The reference implementation for the faster encoder in [`state`](super::state).
#[cfg(test)]
pub(crate) fn state(seen: &Snapshot) -> response::GetState {
    response::GetState {
        get_tasks: Some(tasks(seen)),
        get_executors: Some(executors(seen)),
        get_frameworks: Some(frameworks(seen)),
        get_agents: Some(agents(seen)),
    }
}

pub(crate) fn agents(seen: &Snapshot) -> response::GetAgents {
    let shown = |it: &Arc<Agent>| {
        let offers = it.offers.iter().filter_map(|id| seen.offers.get(id));
        let drain_info = seen.admin_states.get(&it.id).and_then(|admin_state| admin_state.drain);
        let deactivated = seen.admin_states.get(&it.id).is_some_and(|admin_state| admin_state.deactivated);
        get_agents::Agent {
            offered_resources: sum(offers.map(|offer| &offer.resources)).to_endpoint_messages(),
            deactivated: Some(deactivated),
            drain_info,
            ..agent(it)
        }
    };
    response::GetAgents {
        agents: seen.agents.values().map(shown).collect(),
        recovered_agents: seen.recovered.values().map(|info| (**info).clone()).collect(),
    }
}

/// Converts an agent, without its offers and its drain or deactivation state.
pub(crate) fn agent(agent: &Agent) -> get_agents::Agent {
    get_agents::Agent {
        agent_info: (*agent.info).clone(),
        active: agent.active,
        deactivated: Some(false),
        version: mesos_http::api_level_of(&agent.version).to_owned(),
        pid: Some(agent.pid.to_string()),
        registered_time: Some(time_info(agent.registered)),
        reregistered_time: agent.reregistered.map(time_info),
        total_resources: agent.total.to_endpoint_messages(),
        allocated_resources: agent.total_used().to_endpoint_messages(),
        capabilities: agent.capability_list.clone(),
        estimated_drain_start_time: agent.drain_sent.map(time_info),
        ..Default::default()
    }
}

pub(crate) fn frameworks(seen: &Snapshot) -> response::GetFrameworks {
    let shown = |it: &Arc<Framework>| {
        let offers = || it.offers.iter().filter_map(|id| seen.offers.get(id));
        let asked = it.inverse_offers.iter().filter_map(|id| Some((id, seen.inverse_offers.get(id)?)));
        let inverse_offers = asked.map(|(id, record)| InverseOffer {
            id: id.clone(),
            url: seen.agents.get(&record.agent_id).map(|agent| agent.url()),
            framework_id: record.framework_id.clone(),
            agent_id: Some(record.agent_id.clone()),
            unavailability: record.unavailability,
            resources: Vec::new(),
        });
        get_frameworks::Framework {
            offers: offers().filter_map(|it| Some(it.to_offer(seen.agents.get(it.agent_id())?))).collect(),
            offered_resources: sum(offers().map(|record| &record.resources)).to_endpoint_messages(),
            inverse_offers: inverse_offers.collect(),
            allocated_resources: it.total_used().to_endpoint_messages(),
            ..framework(it)
        }
    };
    response::GetFrameworks {
        frameworks: seen.frameworks.values().map(shown).collect(),
        completed_frameworks: seen.completed.iter().map(shown).collect(),
        ..Default::default()
    }
}

/// Converts a framework, without its offers and resources.
pub(crate) fn framework(framework: &Framework) -> get_frameworks::Framework {
    get_frameworks::Framework {
        framework_info: (*framework.info).clone(),
        active: framework.active,
        connected: framework.is_connected(),
        recovered: framework.recovered,
        registered_time: Some(time_info(framework.registered)),
        reregistered_time: Some(time_info(framework.reregistered.unwrap_or(framework.registered))),
        unregistered_time: framework.unregistered.map(time_info),
        offer_constraints: Some(framework.options.constraints.clone().unwrap_or_default()),
        ..Default::default()
    }
}

pub(crate) fn executors(seen: &Snapshot) -> response::GetExecutors {
    let all = seen.frameworks.values().flat_map(|framework| &framework.executors);
    let shown = all.map(|((agent_id, _), info)| get_executors::Executor {
        executor_info: (**info).clone().without_secrets(),
        agent_id: agent_id.clone(),
    });
    response::GetExecutors { executors: shown.collect(), ..Default::default() }
}

fn tasks(seen: &Snapshot) -> response::GetTasks {
    let mut shown = response::GetTasks::default();
    let task = |record: &Arc<TaskRecord>| record.to_task();
    for framework in seen.frameworks.values().chain(&seen.completed) {
        shown.tasks.extend(framework.tasks.values().map(task));
        shown.unreachable_tasks.extend(framework.unreachable_tasks.iter().map(task));
        shown.completed_tasks.extend(framework.completed_tasks.iter().map(task));
    }
    shown
}

fn role(name: String, role: roles::Role) -> Role {
    Role {
        name,
        weight: role.weight.unwrap_or(1.0),
        frameworks: role.frameworks,
        resources: resources(&(role.allocated + &role.offered)),
    }
}

/// The explicitly set weights of the roles that the client may view.
pub(crate) fn weights(seen: &Snapshot) -> Vec<WeightInfo> {
    let mut weights = seen.policy.weights().unwrap_or_default();
    weights.retain(|weight| seen.permissions.allow(Action::ViewRole, Some(weight.role())));
    weights
}

/// The maintenance schedule.
pub(crate) fn schedule(seen: &Snapshot) -> Schedule {
    let schedule = seen.policy.schedule().filter(|_| seen.permissions.allow(Action::GetSchedule, None));
    schedule.cloned().unwrap_or_default()
}

/// The quotas, both as configs and in the legacy guarantee-only form.
pub(crate) fn quota(seen: &Snapshot) -> QuotaStatus {
    let mut status = QuotaStatus::default();
    let all = seen.policy.quotas().unwrap_or_default();
    for (role, quota) in
        all.into_iter().filter(|(role, _)| seen.permissions.allow(Action::GetQuota, Some(role)))
    {
        status.infos.push(QuotaInfo {
            role: Some(role.clone()),
            principal: None,
            guarantee: resources(&quota.guarantees),
        });
        status.configs.push(QuotaConfig {
            role,
            guarantees: by_name(quota.guarantees.iter()),
            limits: by_name(quota.limits.iter()),
        });
    }
    status
}

fn by_name<'a>(amounts: impl Iterator<Item = (&'a Name, Scalar)>) -> BTreeMap<String, value::Scalar> {
    amounts.map(|(name, amount)| (name.to_string(), value::Scalar { value: amount.to_f64() })).collect()
}

fn resources(amounts: &Quantities) -> Vec<Resource> {
    let shown = |(name, amount): (&Name, Scalar)| Resource {
        name: name.to_string(),
        r#type: value::Type::Scalar.into(),
        scalar: Some(value::Scalar { value: amount.to_f64() }),
        ..Resource::default()
    };
    amounts.iter().map(shown).collect()
}

/// The draining machines with their inverse offer statuses, and the machines that are down.
pub(crate) fn maintenance(seen: &Snapshot, answers: &InverseOfferStatuses) -> ClusterStatus {
    let mut status = ClusterStatus::default();
    if !seen.permissions.allow(Action::GetMaintenance, None) {
        return status;
    }
    for (key, machine) in seen.policy.machines() {
        if machine.mode() == Mode::Down {
            status.down_machines.push(machine.id.clone());
            continue;
        }
        let here = seen.agents.values().filter(|agent| machine_of(&agent.info, &agent.pid) == *key);
        let answers = here.filter_map(|agent| answers.get(&agent.id)).flat_map(BTreeMap::values);
        let statuses = answers
            .filter(|it| {
                let framework = seen.frameworks.get(&it.framework_id);
                framework.is_some_and(|it| sees_framework(it, &seen.permissions))
            })
            .cloned()
            .collect();
        status.draining_machines.push(DrainingMachine { id: machine.id.clone(), statuses });
    }
    status
}

#[cfg(test)]
mod tests {
    use mesos_api::v1::Operation;
    use mesos_auth::Permissions;

    use super::*;
    use crate::views::small_snapshot;

    #[test]
    fn operations_on_the_resources_of_hidden_roles_are_left_out() {
        let mut seen = small_snapshot();
        let operation = |role: &str| {
            let reserve = r#"{"uuid":{"value":"AA=="},"latest_status":{"state":"OPERATION_PENDING"},
                "info":{"type":"RESERVE","reserve":{"resources":[{"name":"cpus","type":"SCALAR","scalar":{"value":1},
                "reservations":[{"type":"DYNAMIC","role":"ROLE"}]}]}}}"#;
            let operation: Operation =
                mesos_api::json::from_slice(reserve.replace("ROLE", role).as_bytes()).unwrap();
            (role.as_bytes().to_vec(), Arc::new(operation))
        };
        let agent = seen.agents.values().next().unwrap().clone();
        let operations = ["dev", "prod"].map(operation).into_iter().collect();
        seen.agents.insert(Arc::new(Agent { operations, ..(*agent).clone() }));
        let acls = r#"{"view_roles":[{"principals":{"values":["guest"]},"roles":{"values":["dev"]}},
                                     {"principals":{"values":["guest"]},"roles":{"type":"NONE"}}]}"#;
        let acls = Some(Arc::new(acls.parse().unwrap()));
        let n_seen = |name: &str| {
            let seen = seen.clone().limited_to(Permissions::named(acls.clone(), Some(name)));
            reader(call::Type::GetOperations).unwrap()(&seen).get_operations.unwrap().operations.len()
        };
        assert_eq!((n_seen("admin"), n_seen("guest")), (2, 1));
    }
}
