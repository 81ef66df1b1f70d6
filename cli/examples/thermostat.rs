//! A custom `mesos` binary with a controller that drains overheating agents, an admission hook, an isolator and an allocation
//! policy.
//!
//! ```console
//! $ echo 45000 > /tmp/temperature
//! $ SENSOR_FILE=/tmp/temperature cargo run --example thermostat -- local
//! ```

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use mesos::agent::{ContainerConfig, IsolatorError, Preparation};
use mesos::api::hooks::JOB_COMMAND_LABEL;
use mesos::api::store::{Query, Store, Transaction};
use mesos::api::v1::{
    AgentInfo, ContainerId, DrainConfig, FrameworkInfo, Task, TaskInfo, TaskState, TaskStatus,
};
use mesos::libprocess::http::{Method, Response, RouteOptions, StatusCode};
use mesos::libprocess::{Context, Future, HandlerResult, Message, Peer, Process, Upid};
use mesos::master::{ClusterEvent, LeaderRequest, LocalMaster, OperatorRequest};
use mesos::{Access, Claimant, Hook, Isolator, Mesos, Policy, Rank, StrictPriority};
use serde::{Deserialize, Serialize};

const INTERVAL: Duration = Duration::from_secs(1);
const DEFAULT_LIMIT: u32 = 90;

/// Controller to sensor.
#[derive(Serialize, Deserialize, Message)]
#[message(name = "thermostat.Measure")]
struct Measure;

/// Sensor to controller, in degrees Celsius.
#[derive(Serialize, Deserialize, Message)]
#[message(name = "thermostat.Reading")]
struct Reading(u32);

/// Runs on each agent.
#[derive(Default)]
struct Sensor {
    latest: Option<u32>,
}

impl Process for Sensor {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        // Only masters may send this message, and only admins may use this route.
        ctx.install_async(Self::measure);
        ctx.route("/", |sensor, _, _| Response::json(mesos::api::json::to_vec(&sensor.latest)));
    }
}

impl Sensor {
    /// After an error the daemon restarts this actor, and `mesos status` says so if it keeps failing.
    async fn measure(&mut self, Measure: Measure, ctx: &mut Context<Self>) -> HandlerResult {
        let file = std::env::var("SENSOR_FILE").unwrap_or("/sys/class/thermal/thermal_zone0/temp".to_owned());
        let text = ctx.blocking(|| std::fs::read_to_string(file).ok()).await?;
        let millidegrees: u32 =
            text.and_then(|text| text.trim().parse().ok()).ok_or("cannot read the temperature")?;
        self.latest = Some(millidegrees / 1000);
        ctx.reply(Reading(millidegrees / 1000));
        Ok(())
    }
}

/// Runs on each master, and acts on the leader.
struct Thermostat {
    master: LocalMaster,
    store: Arc<dyn Store>,
    leads: bool,
}

impl Process for Thermostat {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        self.master.subscribe(ctx, |this, event, _| this.leads = !matches!(event, ClusterEvent::Standby));
        ctx.open_to(&[Peer::Member], |ctx| ctx.install_from(Self::reading));
        let show = RouteOptions::help("The temperature at which an agent is drained.").only(Method::GET);
        ctx.route_with("/", show.realm(Access::Accounts), self.master.on_leader(Self::show_limit));
        let set = RouteOptions::help("Sets that temperature.").only(Method::POST);
        ctx.route_with("/limit", set, self.master.on_leader(Self::set_limit));
        self.poll(ctx);
    }
}

impl Thermostat {
    fn new(master: LocalMaster) -> Thermostat {
        Thermostat { store: master.store("extension/thermostat"), master, leads: false }
    }

    fn poll(&mut self, ctx: &mut Context<Self>) {
        ctx.delay(INTERVAL, Self::poll);
        if self.leads {
            ctx.then(self.master.snapshot(), |_, cluster, ctx| {
                let Ok(Ok(cluster)) = cluster else { return };
                for agent in cluster.agents().filter(|agent| agent.active) {
                    ctx.send(agent.pid.with_id("sensor"), Measure);
                }
            });
        }
    }

    fn reading(&mut self, sensor: &Upid, Reading(degrees): Reading, ctx: &mut Context<Self>) {
        let (sensor, snapshot) = (sensor.clone(), self.master.snapshot());
        let both = self.limit().map(|limit| snapshot.map(move |cluster| limit.zip(cluster.ok()))).flatten();
        ctx.then(both, move |this, both, ctx| {
            let Ok(Some((limit, cluster))) = both else { return };
            // The sender's certificate says which agent it is on, so one machine cannot drain another.
            let Some(agent) = cluster.agent_of(&sensor).filter(|agent| agent.active && degrees > limit)
            else {
                return;
            };
            tracing::warn!(agent = agent.info.hostname, degrees, limit, "draining an agent that is too hot");
            let drained =
                this.master.operate(OperatorRequest::Drain(agent.id.clone(), DrainConfig::default()));
            // The next reading repeats a drain that has failed.
            ctx.then(drained, |_, drained, _| tracing::info!(?drained, "the master has answered"));
        });
    }

    /// Resolves to `None` unless this master leads.
    fn limit(&self) -> Future<Option<u32>> {
        self.store.list(Query::default()).map(|list| {
            let stored = list.ok()?.entries.remove("limit");
            stored.map_or(Some(DEFAULT_LIMIT), |entry| entry.value.parse().ok())
        })
    }

    fn show_limit(&mut self, _: LeaderRequest, _: &mut Context<Self>) -> Future<Response> {
        self.limit().map(|limit| match limit {
            Some(limit) => Response::json(limit.to_string()),
            None => Response::new(StatusCode::SERVICE_UNAVAILABLE),
        })
    }

    fn set_limit(&mut self, call: LeaderRequest, _: &mut Context<Self>) -> Future<Response> {
        let Ok(limit) = String::from_utf8_lossy(&call.request.body).trim().parse::<u32>() else {
            return Future::ready(Response::text(
                StatusCode::BAD_REQUEST,
                "expected degrees Celsius, such as 80",
            ));
        };
        let set = [("limit".to_owned(), limit.to_string())].into();
        self.store.change(Transaction { set, ..Transaction::default() }).map(|stored| match stored {
            Ok(_) => Response::ok(),
            Err(error) => Response::text(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
        })
    }
}

/// Rejects the best-known way to heat a machine, and logs the jobs that fail.
struct HouseRules;

impl Hook for HouseRules {
    fn admit_task(&self, task: &TaskInfo, framework: &FrameworkInfo, _: &AgentInfo) -> Result<(), String> {
        let command = match mesos::batch_job(task, framework) {
            Some((_, program)) => format!("{:?}", program.command),
            None => format!("{:?}", task.command),
        };
        if command.contains("xmrig") { Err("mining is not allowed here".to_owned()) } else { Ok(()) }
    }

    fn task_ended(&self, task: &Task) {
        let mut labels = task.labels.iter().flat_map(|labels| &labels.labels);
        if let Some(command) = labels.find(|label| label.key == JOB_COMMAND_LABEL)
            && task.state() == TaskState::TaskFailed
        {
            let why = task.statuses.last().map(|status| status.message());
            tracing::warn!(command = command.value(), why, "a job has failed");
        }
    }
}

/// Records in each agent's log what has run there, and how it has ended.
struct Logbook;

impl Isolator for Logbook {
    fn name(&self) -> &'static str {
        "example/logbook"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        if let Some((framework, tasks)) = config.launched_for.as_deref() {
            for (_, program) in tasks.iter().filter_map(|task| mesos::batch_job(task, framework)) {
                tracing::info!(container = %config.id, command = ?program.command, "a job starts");
            }
        }
        Ok(Preparation::default())
    }

    fn task_ended(&self, container: &ContainerId, status: &TaskStatus) {
        tracing::info!(%container, state = ?status.state(), why = status.message(), "a task has ended");
    }
}

/// Like the default policy, except that the role `oncall` is always first.
struct OncallFirst;

impl Policy for OncallFirst {
    fn rank(&self, claimant: &Claimant<'_>) -> Rank {
        let rank = StrictPriority.rank(claimant);
        if claimant.role == "oncall" { Rank { priority: 1000, ..rank } } else { rank }
    }
}

fn main() -> ExitCode {
    Mesos::new()
        .beside_agent("sensor", |_| Sensor::default())
        .beside_master("thermostat", |master| Thermostat::new(master.local()))
        .hook(HouseRules)
        .isolator(Logbook)
        .policy(OncallFirst)
        .run()
}
