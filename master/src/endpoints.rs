//! The endpoints below `/master`: their paths, realms, methods and help texts. Each actor lists those that it serves.

use libprocess::daemon::DaemonContext;
use libprocess::http::{Answer, Method, Realm, Request, Response, RouteOptions, StatusCode};
use libprocess::{Context, Process};

#[derive(Clone, Copy)]
pub(crate) struct Endpoint {
    pub(crate) path: &'static str,
    realm: Option<Realm>,
    methods: &'static [Method],
    summary: &'static str,
    /// In bytes.
    max_body: Option<usize>,
}

const fn at(
    path: &'static str,
    realm: Option<Realm>,
    methods: &'static [Method],
    summary: &'static str,
) -> Endpoint {
    Endpoint { path, realm, methods, summary, max_body: None }
}

impl Endpoint {
    const fn max_body(self, bytes: usize) -> Endpoint {
        Endpoint { max_body: Some(bytes), ..self }
    }

    pub(crate) fn options(self) -> RouteOptions {
        let default = RouteOptions::help(self.summary);
        let max_body = self.max_body.unwrap_or(default.max_body);
        RouteOptions { realm: self.realm, methods: self.methods.to_vec(), max_body, ..default }
    }
}

pub(crate) trait Serve<P: Process>: DaemonContext<P> {
    fn serve<R: Into<Answer>>(
        &mut self,
        endpoint: Endpoint,
        handler: impl Fn(&mut P, Request, &mut Context<P>) -> R + Send + 'static,
    ) {
        self.route_under(mesos_api::MASTER_ID, endpoint.path, endpoint.options(), handler);
    }
}

impl<P: Process> Serve<P> for Context<P> {}

/// Refuses other content types, which browsers may send cross-origin without a preflight.
pub(crate) fn require_json(request: &Request) -> Option<Response> {
    let media = request.header("Content-Type").unwrap_or_default();
    let is_json =
        media.split(';').next().is_some_and(|it| it.trim().eq_ignore_ascii_case("application/json"));
    let why = "Expecting 'Content-Type' of application/json";
    (!is_json).then(|| Response::text(StatusCode::UNSUPPORTED_MEDIA_TYPE, why))
}

const PUBLIC: Option<Realm> = None;
const READ: Option<Realm> = Some(Realm::ReadOnly);
const WRITE: Option<Realm> = Some(Realm::ReadWrite);
const SCHEDULER: Option<Realm> = Some(Realm::Of("scheduler"));
const SIGN_IN: Option<Realm> = Some(mesos_auth::session::LOGIN);

const ANY: &[Method] = &[];
const GET: &[Method] = &[Method::GET];
const POST: &[Method] = &[Method::POST];
const GET_POST: &[Method] = &[Method::GET, Method::POST];
const GET_POST_DELETE: &[Method] = &[Method::GET, Method::POST, Method::DELETE];

// The master.
pub(crate) const SCHEDULER_API: Endpoint = at("/api/v1/scheduler", SCHEDULER, ANY, "The scheduler API.");
pub(crate) const OPERATOR_API: Endpoint = at("/api/v1", WRITE, ANY, "The operator API.");
pub(crate) const STORE: Endpoint =
    at("/store", SCHEDULER, ANY, "The replicated key-value store for frameworks; POST modifies it.")
        .max_body(mesos_api::store::CHANGE_MAX);
pub(crate) const ACTORS_STORE: Endpoint = at(
    "/actors/store",
    PUBLIC,
    GET_POST,
    "The store of a team, for the holders of its actors' key: ?team=TEAM.",
)
.max_body(mesos_api::store::CHANGE_MAX);
pub(crate) const STATE: Endpoint = at("/state", READ, ANY, "The full cluster state.");
pub(crate) const STATE_SUMMARY: Endpoint =
    at("/state-summary", READ, ANY, "Agents and frameworks with counts of tasks.");
pub(crate) const SLAVES: Endpoint = at("/slaves", READ, ANY, "The agents.");
pub(crate) const FRAMEWORKS: Endpoint = at("/frameworks", READ, ANY, "The frameworks.");
pub(crate) const TASKS: Endpoint = at("/tasks", READ, ANY, "The tasks, a page at a time.");
pub(crate) const ROLES: Endpoint = at("/roles", READ, ANY, "The roles, with their usage and quota.");
pub(crate) const WEIGHTS: Endpoint = at("/weights", WRITE, ANY, "The weights of roles; PUT sets them.");
pub(crate) const PRIORITIES: Endpoint =
    at("/priorities", WRITE, ANY, "The priorities of roles; PUT sets them: {\"eng\":10}.");
pub(crate) const QUOTA: Endpoint =
    at("/quota", WRITE, ANY, "The quotas of roles; POST sets one, DELETE removes it.");
pub(crate) const FEATURES: Endpoint =
    at("/features", READ, GET, "How many agents lack each isolation feature.");
pub(crate) const MAINTENANCE_SCHEDULE: Endpoint =
    at("/maintenance/schedule", WRITE, ANY, "The maintenance schedule; POST replaces it.");
pub(crate) const MAINTENANCE_STATUS: Endpoint =
    at("/maintenance/status", READ, GET, "Machines that are draining or down.");
pub(crate) const MACHINE_DOWN: Endpoint = at("/machine/down", WRITE, POST, "Takes scheduled machines down.");
pub(crate) const MACHINE_UP: Endpoint = at("/machine/up", WRITE, POST, "Brings machines up again.");
pub(crate) const RESERVE: Endpoint = at("/reserve", WRITE, POST, "Reserves resources of an agent.");
pub(crate) const UNRESERVE: Endpoint = at("/unreserve", WRITE, POST, "Unreserves resources of an agent.");
pub(crate) const CREATE_VOLUMES: Endpoint = at("/create-volumes", WRITE, POST, "Creates persistent volumes.");
pub(crate) const DESTROY_VOLUMES: Endpoint =
    at("/destroy-volumes", WRITE, POST, "Destroys persistent volumes.");
pub(crate) const TEARDOWN: Endpoint =
    at("/teardown", WRITE, POST, "Tears down a framework and kills its tasks.");
pub(crate) const FLAGS: Endpoint = at("/flags", READ, ANY, "The flags.");
pub(crate) const REDIRECT: Endpoint = at("/redirect", PUBLIC, ANY, "Redirects to the leading master.");
pub(crate) const LEADER: Endpoint = at("/leader", PUBLIC, ANY, "The current leader and the list of masters.");
pub(crate) const AUTHORIZED: Endpoint = at(
    "/authorized",
    WRITE,
    GET,
    "Checks the client's permissions: /authorized?action=update_quotas&object=dev.",
);
pub(crate) const HEALTH: Endpoint =
    at("/health", PUBLIC, ANY, "200, or 503 once one of the master's handlers has blocked for 10 s.");
pub(crate) const VERSION: Endpoint = at("/version", PUBLIC, ANY, "Version information.");

// Identity.
pub(crate) const LOGIN: Endpoint =
    at("/login", SIGN_IN, GET_POST_DELETE, "The client's identity; POST signs in, DELETE signs out.")
        .max_body(16 << 10);
pub(crate) const ACCOUNTS: Endpoint =
    at("/accounts", WRITE, ANY, "The accounts; POST /accounts/NAME adds one, DELETE removes it.")
        .max_body(16 << 10);
pub(crate) const TOKENS: Endpoint = at(
    "/tokens",
    WRITE,
    ANY,
    "The tokens of accounts; DELETE /tokens/ID revokes one, and returns the IDs of those that end with it.",
);
pub(crate) const TEAMS: Endpoint =
    at("/teams", WRITE, ANY, "The client's teams; POST /teams/NAME changes one.").max_body(8 << 10);
pub(crate) const DEFAULT_TEAM: Endpoint =
    at("/team", WRITE, GET_POST, "The client's default team; POST sets it.").max_body(1 << 10);
pub(crate) const SECRETS: Endpoint = at(
    "/secrets",
    WRITE,
    GET_POST_DELETE,
    "The names of secrets; POST /secrets/TEAM/NAME sets one, DELETE removes it.",
)
.max_body(2 * mesos_auth::directory::secrets::VALUE_MAX);
pub(crate) const ACTORS_KEY: Endpoint =
    at("/actors/key", WRITE, POST, "The key of a team's actors, which is created on first use: ?team=TEAM.")
        .max_body(1 << 10);
pub(crate) const ADOPT_STATE: Endpoint = at(
    "/actors/adopt",
    SCHEDULER,
    POST,
    "Moves the state that release 1.0.0 has saved for an account's actors.",
)
.max_body(4 << 10);
pub(crate) const AUTHORITY: Endpoint = at("/authority", PUBLIC, GET, "The cluster's CA certificate.");
pub(crate) const NODES: Endpoint = at("/nodes", WRITE, GET, "The nodes that have joined.");
pub(crate) const REMOVE_NODE: Endpoint =
    at("/nodes/remove", WRITE, POST, "Revokes a node's certificates: ?name=NAME.");
pub(crate) const JOIN_TOKENS: Endpoint =
    at("/nodes/tokens", WRITE, GET_POST, "The join tokens; POST creates one.").max_body(16 << 10);
pub(crate) const REVOKE_JOIN_TOKEN: Endpoint =
    at("/nodes/revoke", WRITE, POST, "Revokes a join token: ?id=ID.");
pub(crate) const MERGE_COPY: Endpoint = at(
    "/nodes/directory",
    WRITE,
    POST,
    "Applies the revocations in a master's `directory` file to a restored cluster.",
)
.max_body(16 << 20);
pub(crate) const ROTATION: Endpoint = at(
    "/nodes/rotation",
    WRITE,
    GET_POST,
    "The progress of the latest rotation of the keys; POST starts one.",
);

// These have no realm, because the credential is in the body.
pub(crate) const CERTIFICATE: Endpoint =
    at("/nodes/certificate", PUBLIC, POST, "Issues a certificate to a joining or renewing node.")
        .max_body(16 << 10);
pub(crate) const LEAVE: Endpoint =
    at("/nodes/leave", PUBLIC, POST, "Drains or removes the agent that proves its key.").max_body(4 << 10);
pub(crate) const KEYS: Endpoint =
    at("/nodes/keys", PUBLIC, POST, "Sends the current keys to a master that has missed a rotation.")
        .max_body(4 << 10);

// Membership and backups.
pub(crate) const MASTERS: Endpoint = at("/masters", READ, GET, "The masters and their replication progress.");
pub(crate) const ADD_MASTER: Endpoint = at("/masters/add", WRITE, POST, "Adds a master: ?master=HOST:PORT.");
pub(crate) const REMOVE_MASTER: Endpoint =
    at("/masters/remove", WRITE, POST, "Removes a master: ?master=HOST:PORT.");
pub(crate) const TRANSFER_LEAD: Endpoint =
    at("/masters/transfer", WRITE, POST, "Transfers leadership: ?master=HOST:PORT.");
pub(crate) const BACKUP: Endpoint = at("/masters/backup", WRITE, GET, "A backup of the registry.");
pub(crate) const ACCEPT_RESTORE: Endpoint =
    at("/masters/accept", WRITE, POST, "Accepts a restore. Use `mesos admin masters accept`.");

// Lists. Browsers do not expose why a WebSocket handshake failed, so `/live` tells an unauthenticated client over the socket.
pub(crate) const VIEWS: Endpoint = at(
    "/views",
    READ,
    GET,
    "A page of a list: /views/tasks?filter=state:running&sort=-since&from=0&rows=100.",
);
pub(crate) const LIVE: Endpoint =
    at("/live", SIGN_IN, GET, "A WebSocket with the same lists, and their changes.");

// The relay.
pub(crate) const LOGS: Endpoint = at(
    "/logs",
    READ,
    GET,
    "The last lines of a stack, a service, a job or a task: /logs?stack=/shop&search=error.",
);
pub(crate) const USAGE: Endpoint =
    at("/usage", READ, GET, "The last hours of their CPU, memory and GPU usage: /usage?service=/shop/web.");
pub(crate) const RELAY_FILES: Endpoint = at(
    "/relay/files",
    READ,
    GET,
    "Files of tasks: /relay/files/AGENT/browse?path=…, also read, download, part and tree.",
);
pub(crate) const RELAY_AGENTS: Endpoint =
    at("/relay/agents", READ, GET, "Proxies to an agent: /relay/agents/AGENT/containers, also flags.");
pub(crate) const RELAY_CUSTOM: Endpoint =
    at("/relay/custom", WRITE, ANY, "A route of a custom actor on an agent: /relay/custom/AGENT/ID/….");
pub(crate) const RELAY_ACTORS: Endpoint = at(
    "/relay/actors",
    READ,
    GET,
    "An actor that runs as a task: /relay/actors/NAME/metrics, also activity.",
);
pub(crate) const RELAY_MASTERS: Endpoint =
    at("/relay/masters", READ, GET, "The flags of another master: /relay/masters/HOST:PORT/flags.");
pub(crate) const RELAY_EXEC: Endpoint = at(
    "/relay/exec",
    WRITE,
    GET,
    "A WebSocket to an agent, to run a command in a task's container: /relay/exec/AGENT.",
);
