//! A cluster with two teams, and one client of each kind.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::path::Path;
use std::time::Duration;

use libprocess::Tls;
use mesos_auth::token::Key;
use mesos_client::{Body, HttpClient, Response};
use mesos_testkit::{Cluster, eventually_some};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Client {
    Nobody,
    /// The agent's certificate.
    Node,
    /// The executor token of a task that is in no team.
    Task,
    /// A member of `omega`.
    Outsider,
    /// A viewer of `alpha`.
    Viewer,
    /// A member of `alpha`.
    Member,
    /// The master's certificate, which agents accept too.
    Admin,
}

impl Client {
    /// The least privileged client is first, so that an object still exists when others try to remove it.
    pub(super) const ALL: [Client; 7] =
        [Self::Nobody, Self::Node, Self::Task, Self::Outsider, Self::Viewer, Self::Member, Self::Admin];
}

pub(super) struct Scene {
    pub(super) cluster: Cluster,
    clients: BTreeMap<Client, HttpClient>,
    /// The values of the tables' variables.
    variables: Vec<(&'static str, String)>,
}

impl Scene {
    pub(super) fn start() -> Scene {
        let cluster = Cluster::start();
        // An agent without root can run tasks only as its own user.
        let user = (!nix::unistd::geteuid().is_root()).then(|| format!("--user={}", mesos_driver::user()));
        assert!(
            cluster
                .admin()
                .command()
                .args(["admin", "teams", "add", "alpha"])
                .args(user)
                .output()
                .unwrap()
                .status
                .success()
        );
        cluster.add_team("omega");
        let ca = cluster.master_keys().join("authority.crt");
        let with_tls = |tls| HttpClient::new().with_tls(&tls).unwrap();
        let node = |keys: &Path| with_tls(Tls::new(keys.join("node.crt"), keys.join("node.key"), &ca));
        let nobody = with_tls(Tls::anonymous(Some(ca.clone())));
        let person = |name, team, level| {
            nobody
                .clone()
                .with_authorization(format!("Bearer {}", cluster.add_person(name, team, level).token))
        };
        let clients = BTreeMap::from([
            (Client::Nobody, nobody.clone()),
            (Client::Node, node(&cluster.agent_keys())),
            (Client::Outsider, person("otto", "omega", "member")),
            (Client::Viewer, person("vic", "alpha", "viewer")),
            (Client::Member, person("mia", "alpha", "member")),
            (Client::Admin, node(&cluster.master_keys())),
        ]);
        let mut scene = Scene { cluster, clients, variables: Vec::new() };
        let [_, framework, task, container] = scene.run_app(Client::Admin, "/other");
        let key = Key::read(&scene.cluster.agent_keys().join("node.key")).unwrap().for_purpose("executors");
        let token = key.of_executor(&framework, &task, &container);
        scene.clients.insert(Client::Task, nobody.with_authorization(format!("Bearer {token}")));
        scene
    }

    /// Gives `alpha` one object of each kind. `omega` gets an app and a job, so that it sees the shared schedulers.
    pub(super) fn populate(&mut self) {
        let post = |client, path: &str, body: Value| self.ok(client, "POST", path, &body.to_string());
        let call = |client, kind: &str, field: Value| {
            post(client, "/api/v1", json!({ "type": kind, kind.to_lowercase(): field }))
        };
        let waiting = |client, team: &str, cmd: &str| {
            let app = post(
                client,
                "/services/v2/apps",
                json!({ "id": format!("/{team}/waiting"), "cmd": cmd, "cpus": 1000 }),
            );
            let job = json!({ "spec": { "name": cmd, "is_held": true }, "program": { "command": { "argv": [cmd] } } });
            post(client, "/jobs/queue/submit", job);
            text(&app["deployments"][0]["id"])
        };
        self.cluster.admin().ok(&["admin", "teams", "allow", "alpha", "standalone"]);
        waiting(Client::Outsider, "omega", "true");
        let deployment = waiting(Client::Member, "alpha", "classified");
        let [agent, framework, task, container] = self.run_app(Client::Member, "/alpha/web");
        let disk = json!({ "name": "disk", "type": "SCALAR", "scalar": { "value": 2 },
                           "reservations": [{ "type": "DYNAMIC", "role": "alpha", "principal": "mia" }] });
        let mut volume = disk.clone();
        volume["disk"] = json!({ "persistence": { "id": "classified", "principal": "mia" },
                                 "volume": { "container_path": "data", "mode": "RW" } });
        call(
            Client::Member,
            "RESERVE_RESOURCES",
            json!({ "agent_id": { "value": agent }, "resources": [disk] }),
        );
        call(
            Client::Member,
            "CREATE_VOLUMES",
            json!({ "agent_id": { "value": agent }, "volumes": [volume] }),
        );
        call(Client::Admin, "UPDATE_WEIGHTS", json!({ "weight_infos": [{ "role": "alpha", "weight": 3 }] }));
        let quota = json!({ "role": "alpha", "limits": { "cpus": { "value": 5000 } } });
        call(Client::Admin, "UPDATE_QUOTA", json!({ "quota_configs": [quota] }));
        post(Client::Member, "/store", json!({ "set": { "classified": "x" } }));
        post(Client::Member, "/secrets/alpha/classified", json!({ "value": "eA==" }));
        self.variables = vec![
            ("$SANDBOX", format!("/frameworks/{framework}/executors/{task}/runs/latest")),
            ("$MASTER", text(&self.ok(Client::Admin, "GET", "/masters", "")["leader"])),
            ("$VERSION", text(&self.ok(Client::Member, "GET", "/services/v2/groups/alpha", "")["version"])),
            ("$AGENT", agent),
            ("$FRAMEWORK", framework),
            ("$TASK", task),
            ("$CONTAINER", container),
            ("$DEPLOYMENT", deployment),
            ("$DISK", disk.to_string()),
            ("$VOLUME", volume.to_string()),
        ];
    }

    /// Starts the only running app that `client` sees. Returns the IDs of its agent, framework, task and container.
    fn run_app(&self, client: Client, id: &str) -> [String; 4] {
        let app = json!({ "id": id, "cmd": "echo classified; sleep 600", "cpus": 0.1, "mem": 32 });
        self.ok(client, "POST", "/services/v2/apps", &app.to_string());
        let task = eventually_some(TIMEOUT, "a running task", || {
            let mut tasks = self.ok(client, "GET", "/tasks", "");
            tasks["tasks"].as_array_mut()?.drain(..).find(|task| task["state"] == "TASK_RUNNING")
        });
        let container = &task["statuses"][0]["container_status"]["container_id"]["value"];
        [&task["slave_id"], &task["framework_id"], &task["id"], container].map(text)
    }

    pub(super) fn expand(&self, template: &str) -> String {
        self.variables.iter().fold(template.to_owned(), |text, (name, value)| text.replace(name, value))
    }

    pub(super) fn open(
        &self,
        client: Client,
        port: u16,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Response<Body> {
        let address = format!("127.0.0.1:{port}").parse().unwrap();
        let headers = [headers, &[("Content-Type", "application/json")]].concat();
        self.clients[&client]
            .connect(&address, TIMEOUT)
            .unwrap()
            .request(method, path, &headers, body.as_bytes())
            .unwrap()
    }

    /// Returns the status and the body. Of a stream, returns what arrives first.
    pub(super) fn send(
        &self,
        client: Client,
        port: u16,
        method: &str,
        path: &str,
        body: &str,
    ) -> (u16, String) {
        let mut response = self.open(client, port, method, path, &[], body);
        let mut bytes = Vec::new();
        if response.header("Content-Length").is_some() {
            std::io::copy(&mut response.body, &mut bytes).unwrap();
        } else {
            bytes.extend(response.body.fill_buf().unwrap());
        }
        (response.status, String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Sends a request to the master until it succeeds, because a scheduler may still be starting.
    pub(super) fn ok(&self, client: Client, method: &str, path: &str, body: &str) -> Value {
        let (status, response) = eventually_some(TIMEOUT, path, || {
            Some(self.send(client, self.cluster.port, method, path, body))
                .filter(|(status, _)| !matches!(status, 409 | 503))
        });
        assert!(status < 300, "{method} {path} {body}: {status} {response}");
        serde_json::from_str(&response).unwrap_or_default()
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

/// Reads one RecordIO record.
pub(super) fn next_record(stream: &mut impl BufRead) -> String {
    let mut length = String::new();
    stream.read_line(&mut length).unwrap();
    let mut record = vec![0; length.trim().parse().unwrap()];
    stream.read_exact(&mut record).unwrap();
    String::from_utf8(record).unwrap()
}
