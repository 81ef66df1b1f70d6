//! Generates requests from fuzzer input: takes a valid request and replaces or duplicates some of its values.

use libprocess::http::Method;
use serde_json::{Value, json};

/// Paths that together return all stored state.
pub(super) const READS: [&str; 6] = [
    "/queue/usage",
    "/v2/groups?embed=group.groups&embed=group.apps.tasks",
    "/v2/apps?embed=apps.taskStats",
    "/v2/deployments",
    "/v2/queue",
    "/v1/services",
];

/// The approximate maximum number of bytes that one mutation adds.
const GROWTH_MAX: usize = 1 << 17;
const COUNTS: [usize; 10] = [1, 2, 3, 16, 31, 65, 101, 400, 1001, 5000];
/// Strings are made of a prefix and a repeated piece.
const PREFIXES: [&str; 6] = ["", "", "", "/", "(?i)", "0 0 "];
const PIECES: [&str; 23] = [
    "0-4294967295",
    "1-9999999",
    "a",
    "a/",
    "../",
    "/g",
    "a.",
    "é",
    "\"",
    "\u{0}",
    r"[\s\S]",
    r"\pL",
    r"\w{99}",
    "(",
    "(a*)",
    ".{0,99}",
    "a|",
    "1,",
    "9",
    "* ",
    "a==b,",
    "LIKE",
    "PST",
];
const FIELDS: [&str; 12] = [
    "id",
    "apps",
    "groups",
    "dependencies",
    "version",
    "scaleBy",
    "uris",
    "ports",
    "ipAddress",
    "networks",
    "container",
    "extra",
];
const PARAMETERS: [&str; 7] = ["label", "embed", "filter", "sort", "force", "dryRun", "partialUpdate"];

pub(super) struct Generator<'a> {
    input: std::slice::Iter<'a, u8>,
    /// The queue gets whole sequences, so that later requests find the jobs of earlier requests.
    is_for_queue: bool,
}

impl<'a> Generator<'a> {
    pub(super) fn new(input: &'a [u8]) -> Generator<'a> {
        Generator { input: input.iter(), is_for_queue: input.last().is_some_and(|byte| byte % 3 == 0) }
    }

    /// Returns a number below `n`, or 0 once the input is exhausted.
    fn below(&mut self, n: usize) -> usize {
        self.input.next().map_or(0, |byte| usize::from(*byte) % n)
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len())]
    }

    /// Returns the method, path and body of the next request, or `None` once the input is exhausted.
    pub(super) fn request(&mut self) -> Option<(Method, String, String)> {
        self.input.as_slice().first()?;
        let (method, path, mut body) =
            if self.is_for_queue { self.queue_request() } else { self.valid_request() };
        for _ in 0..self.below(3) {
            self.mutate(&mut body);
        }
        let path = match self.below(8) {
            0..=3 if path.starts_with("/v1") => path.to_owned(),
            0..=3 => format!("{path}?force={}", path.starts_with("/v2") && method != Method::GET),
            4 => format!(
                "{path}?{}={}",
                self.pick(&PARAMETERS),
                mesos_driver::store::percent_encode(&self.text())
            ),
            5 => format!("{path}/{}", mesos_driver::store::percent_encode(&self.text())),
            _ => path.to_owned(),
        };
        Some((method, path, body.to_string()))
    }

    fn queue_request(&mut self) -> (Method, &'static str, Value) {
        let mut requests = super::queue::requests();
        if self.below(4) == 0 {
            requests.retain(|(path, _)| *path == "/queue/submit");
        }
        let (path, body) = requests.swap_remove(self.below(requests.len()));
        (Method::POST, path, body)
    }

    fn valid_request(&mut self) -> (Method, &'static str, Value) {
        let app = |id: &str| {
            json!({
                "id": id, "cmd": "x", "instances": 0, "dependencies": ["../db"], "constraints": [["rack", "LIKE", "r.*"]],
                "labels": {"a": "b"}, "env": {"A": "1"}, "portDefinitions": [{"port": 0}], "healthChecks": [{}],
            })
        };
        let group = json!({
            "id": "/g", "dependencies": ["/db"], "apps": [app("a")], "groups": [{"id": "h", "apps": [app("b")]}],
        });
        let schedule = json!({"cron": "0 */5 * * *", "timeZone": "Australia/Lord_Howe"});
        let scheduled = json!({"id": "/g/j", "cmd": "x", "extensions": {"lifecycle": {"restart": "no", "schedule": schedule}}});
        let apply = |change: Value| (Method::POST, "/v1/apply", json!({ "change": change }));
        match self.below(18) {
            0 => (Method::POST, "/v2/apps", app("/g/a")),
            1 => (Method::PUT, "/v2/apps", json!([app("/g/a"), {"id": "/db", "cmd": "x"}])),
            2 => (Method::PUT, "/v2/apps/g/a", app("/g/a")),
            3 | 4 => (Method::PUT, "/v2/groups", group),
            5 => (Method::PUT, "/v2/groups", json!({"id": "/g"})),
            6 => (Method::PUT, "/v2/groups/g", json!({"scaleBy": 2})),
            7 => (Method::PUT, "/v2/groups", json!({"version": "2100-01-01T00:00:00.000Z"})),
            8 | 9 => (Method::POST, "/v2/apps", scheduled),
            10 => (Method::DELETE, self.pick(&["/v2/groups/g", "/v2/apps/db"]), Value::Null),
            11 => (Method::POST, "/v2/tasks/delete", json!({"ids": ["a"]})),
            12 | 13 => apply(
                json!({"deploy": {"stack": "/g", "services": specs([app("/g/a"), scheduled]), "prune": true, "source": "x"}}),
            ),
            14 => apply(json!({"rollback": {"stack": "/g", "revision": 1}})),
            15 => apply(json!({"scale": {"/g/a": 1}})),
            16 => apply(json!({"run_once": {"service": "/g/a", "command": ["x"]}})),
            _ => (
                Method::GET,
                self.pick(&["/v1/stacks/g", "/v2/apps", "/v2/groups", "/v1/services"]),
                Value::Null,
            ),
        }
    }

    fn text(&mut self) -> String {
        format!("{}{}", self.pick(&PREFIXES), self.pick(&PIECES).repeat(self.pick(&COUNTS)))
    }

    /// Mutates `value` or one of its descendants.
    fn mutate(&mut self, value: &mut Value) {
        let descends = self.below(4) > 0;
        match value {
            Value::Object(object) if descends && !object.is_empty() => {
                let n = self.below(object.len());
                object.values_mut().nth(n).into_iter().for_each(|inner| self.mutate(inner));
            }
            Value::Array(list) if descends && !list.is_empty() => {
                let n = self.below(list.len());
                self.mutate(&mut list[n]);
            }
            Value::Object(object) => _ = object.insert(self.pick(&FIELDS).to_owned(), self.any_value()),
            Value::Array(list) => {
                let Some(first) = list.first().cloned() else { return };
                let (n, is_chain) =
                    (self.pick(&COUNTS).min(GROWTH_MAX / first.to_string().len()), self.below(2) == 0);
                list.extend((0..n).map(|n| numbered(&first, n, is_chain)));
            }
            Value::String(text) if descends => *text = self.text(),
            _ => *value = self.any_value(),
        }
    }

    fn any_value(&mut self) -> Value {
        match self.below(6) {
            0 => Value::Null,
            1 => self.pick(&[0, 1, 65_536, 100_000, u32::MAX.into(), u64::MAX]).into(),
            2 => self.pick(&[-1.0, 1e-300, 0.5, 1e308]).into(),
            3 => (0..self.pick(&[1, 60, 124, 125, 126, 200]))
                .fold(json!(1), |inner, _| Value::Array(vec![inner])),
            4 => {
                (0..self.pick(&[1, 30, 62])).fold(json!([]), |inner, _| json!([{"id": "a", "groups": inner}]))
            }
            _ => self.text().into(),
        }
    }
}

/// Returns a copy with a unique ID or name. If `is_chain`, the copy depends on the previous copy.
fn numbered(original: &Value, n: usize, is_chain: bool) -> Value {
    let mut copy = original.clone();
    for key in ["id", "name"] {
        let Some(name) = original[key].as_str() else { continue };
        copy[key] = format!("{name}{}", n + 1).into();
        if is_chain && copy.get("dependencies").is_some() {
            copy["dependencies"] = json!([format!("{name}{n}")]);
        }
    }
    copy
}

/// Converts the valid ones among Marathon's definitions to the specs of a deploy.
pub(super) fn specs(definitions: impl IntoIterator<Item = Value>) -> Value {
    let read = |it| mesos_services_api::marathon::read(serde_json::from_value(it).ok()?).ok();
    json!(definitions.into_iter().filter_map(read).collect::<std::collections::BTreeMap<_, _>>())
}
