//! Random histories of what users, operators and failures do to services. `observer` checks the safety invariants
//! throughout. At the end, everything that is due must be served. A failure prints its seed and its history.

mod observer;

use std::ops::Range;
use std::time::Duration;

use libprocess::http::Method;
use serde_json::{Value, json};

use self::observer::{App, NAMED, Observer, is_good};
use crate::containers::{CRASHES, HANGS};
use crate::services::cluster;
use crate::world::N_AGENTS;

const N_EVENTS: usize = 35;
/// How long a cluster without further faults may take to serve what is due.
const DUE_WITHIN: Duration = Duration::from_secs(180);
/// The apps that events name. No event names `/web2` or `/db2`, whose IDs have the same prefixes.
const TARGETS: [&str; 6] = ["/web", "/web", "/db", "/db", "/logs", NAMED];

struct History {
    observer: Observer,
    n_versions: usize,
}

impl History {
    fn draw(&mut self, range: Range<u64>) -> usize {
        self.observer.world.draw(range) as usize
    }

    fn definition(&mut self, id: &str) -> Value {
        let over_capacity = if id.starts_with("/db") { 0 } else { self.draw(0..2) };
        let mut app = json!({
            "id": id, "cmd": "serve", "cpus": 0.1, "mem": 32, "portDefinitions": [], "instances": self.draw(1..4),
            "upgradeStrategy": {"minimumHealthCapacity": 1, "maximumOverCapacity": over_capacity},
        });
        if self.draw(0..2) == 0 {
            app["healthChecks"] = json!([{"protocol": "COMMAND", "command": {"value": "true"}}]);
        }
        if self.draw(0..4) > 0 {
            let canaries = if id == "/web" { self.draw(0..2) } else { 0 };
            app["extensions"]["update"] = json!({
                "minHealthySeconds": 3, "deadlineSeconds": 20, "parallelism": self.draw(0..2),
                "canaries": canaries, "autoPromote": canaries > 0 && self.draw(0..2) == 0,
            });
        }
        if id == NAMED {
            app["instances"] = json!(1);
            app["extensions"]["volumes"] = json!({"data": {"name": "data", "size": 1}});
        } else if id.starts_with("/db") {
            let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 1}});
            app["container"] = json!({"type": "MESOS", "volumes": [volume]});
        } else if id == "/logs" {
            (app["instances"], app["extensions"]["lifecycle"]) = (json!(1), json!({"global": true}));
        }
        app
    }

    fn create(&mut self, id: &'static str) {
        let definition = self.definition(id);
        self.observer.apps.insert(id, App::new(definition.clone()));
        self.observer.request(Method::POST, "apps", &definition);
        self.wait_until(&format!("{id} is created"), |it| it.observer.app(id)["deployments"] == json!([]));
    }

    fn wait_until(&mut self, what: &str, is_reached: impl Fn(&mut History) -> bool) {
        let end = self.observer.world.sim.now() + DUE_WITHIN;
        while !is_reached(self) {
            assert!(
                self.observer.world.sim.now() < end,
                "due, but not served: {what}\n{}",
                self.observer.dump()
            );
            self.observer.watch(Duration::from_secs(1));
        }
    }

    fn upgrade(&mut self, id: &str, program: &str) {
        self.n_versions += 1;
        let change = json!({"cmd": format!("{program} {}", self.n_versions)});
        self.observer.request(Method::PUT, &format!("apps{id}?force=true"), &change);
    }

    fn cancel(&mut self, deployment: &str) {
        let force = self.draw(0..2) == 0;

        self.observer.request(
            Method::DELETE,
            &format!("deployments/{deployment}?force={force}"),
            &Value::Null,
        );
    }

    fn kill(&mut self, id: &str, task: &str) {
        let option = if id == "/logs" { "" } else { ["", "", "&scale=true", "&wipe=true"][self.draw(0..4)] };
        self.observer.name_task(task, option == "&wipe=true");
        self.observer.request(
            Method::DELETE,
            &format!("apps{id}/tasks/{task}?force=true{option}"),
            &Value::Null,
        );
    }

    fn recreate(&mut self, id: &'static str) {
        if id == NAMED {
            // The new app needs the agent that has the volume.
            self.reactivate();
        }
        self.observer.name_app(id);
        self.observer.request(Method::DELETE, &format!("apps{id}?force=true"), &Value::Null);
        self.wait_until(&format!("{id} is deleted"), |it| {
            !it.observer.get("deployments").to_string().contains(&format!("\"{id}\""))
        });
        self.observer.name_app(id);
        self.create(id);
    }

    fn vacate(&mut self, agent: usize) {
        self.observer.vacated = Some(agent);
        if self.draw(0..3) > 0 {
            return self.observer.operate_agent("DRAIN_AGENT", agent);
        }
        let machine = json!({"hostname": format!("host-{agent}"), "ip": format!("10.0.1.{}", agent + 1)});
        let window = json!({"machine_ids": [machine], "unavailability": {"start": {"nanoseconds": 1}}});
        self.observer.operate("UPDATE_MAINTENANCE_SCHEDULE", &json!({"schedule": {"windows": [window]}}));
    }

    fn reactivate(&mut self) {
        let Some(agent) = self.observer.vacated else { return };
        self.reconnect();
        self.wait_until("the leader knows the agent", |it| it.observer.world.is_registered(agent));
        self.wait_until("the agent is reactivated", |it| {
            let is_active =
                !it.observer.operate("GET_AGENTS", &Value::Null).contains(r#""deactivated":true"#);
            if !is_active {
                it.observer.operate_agent("REACTIVATE_AGENT", agent);
            }
            is_active
        });
        self.observer.operate("UPDATE_MAINTENANCE_SCHEDULE", &json!({"schedule": {}}));
        self.observer.vacated = None;
    }

    fn reconnect(&mut self) {
        let Some(agent) = self.observer.lost else { return };
        self.observer.log(format!("agent {agent} returns"));
        self.observer.world.heal();
        self.wait_until("the agent reregisters", |it| it.observer.world.is_registered(agent));
        self.observer.lost = None;
    }

    fn lose(&mut self, agent: usize) {
        let reboots = self.draw(0..2) == 0;
        self.observer.log(format!("agent {agent} is lost; reboots: {reboots}"));
        self.observer.lost = Some(agent);
        if reboots { self.observer.world.cut_power(agent) } else { self.observer.world.isolate_agent(agent) }
    }

    fn user_event(&mut self) {
        // Most events of a history hit one app, so that they overlap.
        let n = if self.draw(0..5) > 0 {
            self.observer.world.sim.seed().0 as usize
        } else {
            self.draw(0..TARGETS.len() as u64)
        };
        let id = TARGETS[n % TARGETS.len()];
        let app = self.observer.app(id);
        let tasks = self.observer.running(id);
        let task = tasks.get(self.draw(0..tasks.len().max(1) as u64));
        let is_checked = app["healthChecks"] != json!([]);
        match (self.draw(0..17), task, app["deployments"][0]["id"].as_str()) {
            (0..3, ..) if id != "/logs" && id != NAMED => {
                let change = json!({"instances": self.draw(0..6)});
                self.observer.request(Method::PUT, &format!("apps{id}?force=true"), &change);
            }
            (3..5, Some(task), _) => self.kill(id, task),
            (5..7, Some(task), _) if is_checked => {
                let n_failures = self.draw(1..6);
                self.observer.fail_checks(task, n_failures);
            }
            (7..11, _, Some(deployment)) => self.cancel(deployment),
            (11, ..) => {
                self.observer.request(Method::POST, &format!("apps{id}/restart?force=true"), &Value::Null)
            }
            (12, _, Some(_)) => self.observer.request(Method::POST, &format!("v1/promote{id}"), &Value::Null),
            (12, ..) if self.observer.lost.is_none() => self.recreate(id),
            (13..15, ..) if is_checked => self.upgrade(id, HANGS),
            (13..17, ..) => self.upgrade(id, CRASHES),
            _ => self.upgrade(id, "serve"),
        }
        self.observer.app(id);
    }

    fn event(&mut self) {
        let agent = self.draw(0..N_AGENTS as u64);
        match self.draw(0..16) {
            0 | 1 => {
                self.observer.log("the leader crashes");
                self.observer.world.replace_leader();
            }
            2 if self.observer.vacated.is_none() => self.vacate(agent),
            2 => self.reactivate(),
            3 if self.observer.lost.is_none() => self.lose(agent),
            3 | 4 if self.observer.lost.is_some() => self.reconnect(),
            4 => {
                self.observer.log(format!("agent {agent} restarts"));
                self.observer.world.restart_agent(agent);
            }
            _ => self.user_event(),
        }
    }

    /// Does only what the app's policy leaves to its user, and returns whether the app is as defined.
    fn is_served(&mut self, id: &str) -> bool {
        let (app, stack) = (self.observer.app(id), self.observer.get(&format!("v1/stacks{id}")));
        let command = app["cmd"].as_str().unwrap();
        let wanted = if id == "/logs" { N_AGENTS } else { app["instances"].as_u64().unwrap() as usize };
        let known = &self.observer.apps[id];
        let fails_by_itself = known.definition["extensions"]["update"].is_object() && !known.may_stay_bad;
        let has_failed = ["failed", "rollback_failed"].iter().any(|it| stack["outcome"][it].is_object());
        if stack["outcome"] == "awaiting_promotion" {
            self.observer.request(Method::POST, &format!("v1/promote{id}"), &Value::Null);
        } else if has_failed || !is_good(command) && !fails_by_itself {
            self.upgrade(id, "serve");
            return false;
        }
        app["deployments"] == json!([]) && self.observer.serves(id, wanted, command)
    }
}

/// Returns the number of planned withdrawals that were checked.
pub fn run(seed: u64) -> u64 {
    let mut history = History { observer: Observer::new(cluster(seed)), n_versions: 0 };
    let ids = ["/web", "/web2", "/db", "/db2", "/logs", NAMED];
    ids.into_iter().for_each(|id| history.create(id));
    for _ in 0..N_EVENTS {
        history.event();
        // Some events hit while the messages of the previous event are in flight.
        let longest = [20, 1_500, 6_000][history.draw(0..3)];
        let pause = Duration::from_millis(history.draw(1..longest) as u64);
        history.observer.watch(pause);
    }
    history.reconnect();
    if let Some(agent) = history.observer.vacated {
        history.wait_until("/web2 leaves the agent", |it| !it.observer.agents_of("/web2").contains(&agent));
    }
    history.reactivate();
    for id in ids {
        history.wait_until(&format!("{id} runs as defined"), |it| it.is_served(id));
    }
    assert_eq!(history.observer.agents_of("/logs").len(), N_AGENTS);
    history.observer.check_volumes_exist();
    history.observer.n_withdrawals
}
