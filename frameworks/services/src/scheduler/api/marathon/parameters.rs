//! The query parameters of each path.

use libprocess::http::Method;

use mesos_host::Parameter::{self, Flag, Text, Word};

/// Overrides running deployments. Accepted on every write, and a no-op if no deployment conflicts.
const FORCE: Parameter = Flag("force");
const EMBED: Parameter = Word(
    "embed",
    &[
        "tasks",
        "counts",
        "count",
        "deployments",
        "readiness",
        "lastTaskFailure",
        "failures",
        "taskStats",
        "apps",
        "pods",
        "groups",
    ],
);
const STATES: &[&str] = &["running", "staging"];
const NETWORKS: Parameter = Text("containerNetworks");

/// Returns the parameters that `path`, relative to `/v2`, supports.
pub(super) fn of(path: &[&str], method: &Method) -> &'static [Parameter] {
    match (path, method) {
        (["apps"], &Method::GET) => &[Text("id"), Text("cmd"), Text("label"), EMBED],
        (["apps", _, .., "tasks"] | ["apps", _, .., "tasks", _], &Method::GET) => &[Text("host"), NETWORKS],
        (["apps", _, .., "tasks"] | ["apps", _, .., "tasks", _], &Method::DELETE) => {
            &[Text("host"), Flag("scale"), Flag("wipe"), FORCE]
        }
        (["apps" | "groups", ..], &Method::GET) => &[EMBED],
        (["apps", ..], &Method::PUT | &Method::PATCH) => &[Flag("partialUpdate"), FORCE],
        (["groups", ..], &Method::PUT | &Method::POST) => &[Flag("partialUpdate"), Flag("dryRun"), FORCE],
        (["tasks"], _) => &[Word("status", STATES), Word("status[]", STATES), NETWORKS],
        (["tasks", "delete"], _) => &[Flag("scale"), Flag("wipe"), FORCE],
        (["queue"], _) => &[Word("embed", &["lastUnusedOffers"])],
        // Plans are always in the light format.
        (["events"], _) => &[Text("event_type"), Word("plan-format", &["light"])],
        // Listed so that `abdicate` can reject them with an explanation.
        (["leader"], &Method::DELETE) => &[Text("backup"), Text("restore")],
        (_, &Method::GET | &Method::HEAD) => &[],
        _ => &[FORCE],
    }
}
