//! Compares the tables with the code's own lists of routes, views and calls.

use std::fs;
use std::path::Path;

use mesos_api::v1::{agent, master};
use serde_json::Value;

use super::Row;
use super::scene::{Client, Scene};

/// Describes everything that has no row.
pub(super) fn missing_rows(scene: &Scene, of_master: &[Row], of_agent: &[Row]) -> Vec<String> {
    let (master_port, agent_port) = (scene.cluster.port, scene.cluster.agent_port);
    let mut in_master = [routes(scene, master_port), views(scene)].concat();
    in_master.extend(
        (1..1000).filter_map(|n| Some(master::call::Type::try_from(n).ok()?.as_str_name().to_owned())),
    );
    let mut in_agent = routes(scene, agent_port);
    in_agent.extend(
        (1..1000).filter_map(|n| Some(agent::call::Type::try_from(n).ok()?.as_str_name().to_owned())),
    );
    let mut missing = [unreached(&in_master, of_master), unreached(&in_agent, of_agent)].concat();
    let (prefix, source) =
        ("/services/", ["services/src/scheduler/api/marathon", "services/src/scheduler/api/stacks"]);
    let targets = of_master.iter().filter_map(|row| row.target.strip_prefix(prefix));
    let tried: Vec<_> = targets.flat_map(|target| target.split(['/', ':', '?'])).collect();
    let segments = source
        .into_iter()
        .flat_map(matched_segments)
        .filter(|it| !tried.contains(&it.trim_start_matches(':')));
    missing.extend(segments.map(|segment| format!("{prefix}…/{segment}")));
    missing.into_iter().map(|it| format!("{it} has no row")).collect()
}

/// The routes that no row reaches. As in libprocess, the longest matching route gets a request.
pub(super) fn unreached(routes: &[String], rows: &[Row]) -> Vec<String> {
    let route_of = |row: &Row| {
        let matching = routes.iter().filter(|route| {
            row.target
                .strip_prefix(route.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']))
        });
        matching.max_by_key(|route| route.len())
    };
    let reached: Vec<_> = rows.iter().filter_map(route_of).collect();
    routes.iter().filter(|route| !reached.contains(route)).cloned().collect()
}

pub(super) fn routes(scene: &Scene, port: u16) -> Vec<String> {
    let help: Value =
        serde_json::from_str(&scene.send(Client::Admin, port, "GET", "/help?format=json", "").1).unwrap();
    let mut routes = Vec::new();
    for process in help["processes"].as_array().unwrap() {
        for endpoint in process["endpoints"].as_array().unwrap() {
            let name = endpoint["name"].as_str().unwrap().trim_end_matches('/');
            routes.push(format!("/{}{name}", process["id"].as_str().unwrap()));
        }
    }
    routes
}

/// The error for an unknown view lists all views.
fn views(scene: &Scene) -> Vec<String> {
    let (_, error) = scene.send(Client::Admin, scene.cluster.port, "GET", "/views/none", "");
    let names = error.split_once("there are ").unwrap().1.replace(" and ", ", ");
    names.split(", ").map(|name| format!("/master/views/{}", name.trim())).collect()
}

/// The services scheduler routes with slice patterns, such as `([id, "tasks"], _) =>`. Returns the literals in those patterns.
fn matched_segments(source: &str) -> Vec<String> {
    let mut segments = Vec::new();
    for file in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../frameworks").join(source))
        .unwrap()
        .flatten()
        .filter(|it| it.path().is_file())
    {
        let text = fs::read_to_string(file.path()).unwrap();
        let patterns = text.lines().filter_map(|line| Some(line.split_once(" =>")?.0.trim()));
        for pattern in patterns.filter(|it| it.starts_with(['(', '[']) && it.contains('[')) {
            let pattern = pattern.split(" if ").next().unwrap();
            segments.extend(pattern.split('"').skip(1).step_by(2).map(str::to_owned));
        }
    }
    assert!(!segments.is_empty(), "no routes in {source}");
    segments
}
