//! Sorts services topologically, in time linear in the dependencies that a change reaches.

use std::collections::BTreeMap;

use crate::definition::PathId;

/// The maximum number of dependency edges that one change may reach.
const EDGES_MAX: usize = 500_000;
/// The maximum number of start, scale and restart steps in a deployment. Each step's events repeat the whole
/// plan.
pub(super) const STEPS_MAX: usize = 200;
/// The maximum number of services listed in an error.
const NAMED_MAX: usize = 20;

/// The reason a change cannot be ordered into steps.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OrderError {
    /// Lists some of the services that are in a cycle or depend on one.
    #[error("has cyclic dependencies: {}", .0.iter().map(PathId::as_str).collect::<Vec<_>>().join(", "))]
    Cycle(Vec<PathId>),
    #[error("the change reaches more than {EDGES_MAX} dependencies; depend on groups instead of single apps")]
    TooManyEdges,
    #[error(
        "the deployment would have more than {STEPS_MAX} steps; deploy long chains of dependencies in parts"
    )]
    TooManySteps,
}

/// A graph node: either one service, or all services under a path.
#[derive(Clone, Default)]
struct Node {
    dependents: Vec<usize>,
    n_unordered_dependencies: usize,
    level: usize,
    is_visited: bool,
}

/// Returns, for each of `ids`, the length of its longest dependency chain. Only `roots` and their transitive
/// dependencies are computed; the rest get 0. `ids` must be sorted. A dependency on a group means all other
/// services in that group.
///
/// # Errors
///
/// - `Cycle` if the dependencies are cyclic.
/// - `TooManyEdges` if the search reaches more than `EDGES_MAX` edges.
pub(super) fn levels<'a>(
    ids: &[&PathId],
    roots: impl Iterator<Item = &'a PathId>,
    dependencies_of: impl Fn(&PathId) -> Vec<PathId>,
) -> Result<Vec<usize>, OrderError> {
    // Nodes from `ids.len()` on represent paths, so that n services that depend on m others need n + m edges
    // instead of n × m.
    let mut nodes = vec![Node::default(); ids.len()];
    let mut node_of_path: BTreeMap<PathId, usize> = BTreeMap::new();
    let link = |nodes: &mut [Node], dependent: usize, dependency: usize| {
        nodes[dependency].dependents.push(dependent);
        nodes[dependent].n_unordered_dependencies += 1;
    };
    let mut unvisited: Vec<usize> = roots.filter_map(|id| ids.binary_search(&id).ok()).collect();
    let mut n_edges = 0;
    while let Some(service) = unvisited.pop() {
        if std::mem::replace(&mut nodes[service].is_visited, true) {
            continue;
        }
        for path in dependencies_of(ids[service]) {
            // A service does not depend on itself, so it cannot share the node of a path that contains it.
            let is_shared = !ids[service].is_within(&path);
            let shared = node_of_path.get(&path).copied().filter(|_| is_shared);
            let node = shared.unwrap_or(nodes.len());
            if shared.is_none() {
                nodes.push(Node::default());
                let from = ids.partition_point(|id| **id < path);
                for other in (from..ids.len()).take_while(|n| ids[*n].as_str().starts_with(path.as_str())) {
                    n_edges += 1;
                    if other != service && ids[other].is_within(&path) {
                        link(&mut nodes, node, other);
                        unvisited.push(other);
                    }
                }
                node_of_path.extend(is_shared.then_some((path, node)));
            }
            link(&mut nodes, service, node);
            n_edges += 1;
            if n_edges > EDGES_MAX {
                return Err(OrderError::TooManyEdges);
            }
        }
    }
    // Kahn's algorithm.
    let mut ready: Vec<_> = (0..nodes.len()).filter(|n| nodes[*n].n_unordered_dependencies == 0).collect();
    while let Some(n) = ready.pop() {
        let level = nodes[n].level + usize::from(n < ids.len());
        for dependent in std::mem::take(&mut nodes[n].dependents) {
            let node = &mut nodes[dependent];
            node.level = node.level.max(level);
            node.n_unordered_dependencies -= 1;
            ready.extend((node.n_unordered_dependencies == 0).then_some(dependent));
        }
    }
    let unordered = ids.iter().zip(&nodes).filter(|(_, node)| node.n_unordered_dependencies > 0);
    let unordered: Vec<_> = unordered.map(|(id, _)| (*id).clone()).take(NAMED_MAX).collect();
    if !unordered.is_empty() {
        return Err(OrderError::Cycle(unordered));
    }
    Ok(nodes.iter().take(ids.len()).map(|node| node.level).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(text: &str) -> PathId {
        PathId::resolve(text, &PathId::root()).unwrap()
    }

    fn levels_of(graph: &BTreeMap<PathId, Vec<PathId>>) -> Result<Vec<usize>, OrderError> {
        levels(&graph.keys().collect::<Vec<_>>(), graph.keys(), |id| graph[id].clone())
    }

    fn graph(all: &[(&str, &[&str])]) -> BTreeMap<PathId, Vec<PathId>> {
        all.iter().map(|(app, needs)| (id(app), needs.iter().map(|it| id(it)).collect())).collect()
    }

    #[test]
    fn a_group_stands_for_the_other_services_in_it() {
        let graph = graph(&[("/a", &["/g", "/none"]), ("/g-x", &["/a"]), ("/g/b", &["/g"]), ("/g/c", &[])]);
        assert_eq!(levels_of(&graph), Ok(vec![2, 3, 1, 0]));
    }

    #[test]
    fn a_cycle_is_refused() {
        let graph = graph(&[("/a", &["/g"]), ("/g/b", &["/a"]), ("/c", &[])]);
        assert_eq!(levels_of(&graph), Err(OrderError::Cycle(vec![id("/a"), id("/g/b")])));
    }

    #[test]
    fn dependencies_between_large_groups_take_linear_work() {
        let group = |name: &'static str, need: &'static str| {
            (0..2000).map(move |n| (id(&format!("/{name}/{n}")), vec![id(need)]))
        };
        let levels = levels_of(&group("a", "/none").chain(group("b", "/a")).collect()).unwrap();
        assert_eq!((levels[0], levels[3999]), (0, 1));
        assert_eq!(levels_of(&group("a", "/a").collect()), Err(OrderError::TooManyEdges));
    }
}
