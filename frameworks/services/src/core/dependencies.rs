//! Sorts services topologically, in time linear in the dependencies that a change reaches.

use std::collections::BTreeMap;

use crate::spec::PathId;

/// The maximum number of dependency edges that one change may reach.
const EDGES_MAX: usize = 500_000;
/// The maximum number of services listed in an error.
const NAMED_MAX: usize = 20;

/// Why the dependencies of a change are refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OrderError {
    /// Lists some of the services that are in a cycle or depend on one.
    #[error("has cyclic dependencies: {}", .0.iter().map(PathId::as_str).collect::<Vec<_>>().join(", "))]
    Cycle(Vec<PathId>),
    #[error(
        "the change reaches more than {EDGES_MAX} dependencies; depend on groups instead of single services"
    )]
    TooManyEdges,
}

/// A graph node: either one service, or all services under a path.
#[derive(Clone, Default)]
struct Node {
    dependents: Vec<usize>,
    n_unordered_dependencies: usize,
    level: usize,
    is_service: bool,
}

/// The part of the dependency graph that has been reached.
#[derive(Default)]
struct Graph<'a> {
    nodes: Vec<Node>,
    /// The index of each service in `nodes`.
    services: BTreeMap<&'a PathId, usize>,
    /// The services whose dependencies are not in the graph yet.
    unvisited: Vec<(&'a PathId, usize)>,
}

impl<'a> Graph<'a> {
    /// Returns the index of a service's node, which it adds if necessary.
    fn node_of(&mut self, id: &'a PathId) -> usize {
        *self.services.entry(id).or_insert_with(|| {
            self.unvisited.push((id, self.nodes.len()));
            self.nodes.push(Node { is_service: true, ..Node::default() });
            self.nodes.len() - 1
        })
    }

    fn link(&mut self, dependent: usize, dependency: usize) {
        self.nodes[dependency].dependents.push(dependent);
        self.nodes[dependent].n_unordered_dependencies += 1;
    }
}

/// Returns the length of the longest dependency chain of `roots` and of their transitive dependencies. A dependency on a group
/// means all other services in that group. `starting_with` returns the services whose IDs have a prefix.
///
/// # Errors
///
/// - `Cycle` if the dependencies are cyclic.
/// - `TooManyEdges` if the search reaches more than `EDGES_MAX` edges.
pub(super) fn levels<'a>(
    roots: impl Iterator<Item = &'a PathId>,
    starting_with: impl Fn(&PathId) -> Vec<&'a PathId>,
    dependencies_of: impl Fn(&PathId) -> Vec<PathId>,
) -> Result<BTreeMap<&'a PathId, usize>, OrderError> {
    let mut graph = Graph::default();
    // Paths have nodes, so that n services that depend on m others need n + m edges instead of n × m.
    let mut node_of_path: BTreeMap<PathId, usize> = BTreeMap::new();
    roots.for_each(|id| _ = graph.node_of(id));
    let mut n_edges = 0;
    while let Some((id, service)) = graph.unvisited.pop() {
        for path in dependencies_of(id) {
            // A service does not depend on itself, so it cannot share the node of a path that contains it.
            let is_shared = !id.is_within(&path);
            let shared = node_of_path.get(&path).copied().filter(|_| is_shared);
            let node = shared.unwrap_or(graph.nodes.len());
            if shared.is_none() {
                graph.nodes.push(Node::default());
                for other in starting_with(&path) {
                    n_edges += 1;
                    if other != id && other.is_within(&path) {
                        let other = graph.node_of(other);
                        graph.link(node, other);
                    }
                }
                node_of_path.extend(is_shared.then_some((path, node)));
            }
            graph.link(service, node);
            n_edges += 1;
            if n_edges > EDGES_MAX {
                return Err(OrderError::TooManyEdges);
            }
        }
    }
    let Graph { mut nodes, services, .. } = graph;
    // Kahn's algorithm.
    let mut ready: Vec<_> = (0..nodes.len()).filter(|n| nodes[*n].n_unordered_dependencies == 0).collect();
    while let Some(n) = ready.pop() {
        let level = nodes[n].level + usize::from(nodes[n].is_service);
        for dependent in std::mem::take(&mut nodes[n].dependents) {
            let node = &mut nodes[dependent];
            node.level = node.level.max(level);
            node.n_unordered_dependencies -= 1;
            ready.extend((node.n_unordered_dependencies == 0).then_some(dependent));
        }
    }
    let unordered = services.iter().filter(|(_, n)| nodes[**n].n_unordered_dependencies > 0);
    let unordered: Vec<_> = unordered.map(|(id, _)| (*id).clone()).take(NAMED_MAX).collect();
    if !unordered.is_empty() {
        return Err(OrderError::Cycle(unordered));
    }
    Ok(services.into_iter().map(|(id, n)| (id, nodes[n].level)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(text: &str) -> PathId {
        PathId::resolve(text, &PathId::root()).unwrap()
    }

    fn levels_of(graph: &BTreeMap<PathId, Vec<PathId>>) -> Result<Vec<usize>, OrderError> {
        let starting_with = |path: &PathId| {
            let from = graph.range::<PathId, _>(path..).map(|(id, _)| id);
            from.take_while(|id| id.as_str().starts_with(path.as_str())).collect()
        };
        Ok(levels(graph.keys(), starting_with, |id| graph[id].clone())?.into_values().collect())
    }

    fn graph(all: &[(&str, &[&str])]) -> BTreeMap<PathId, Vec<PathId>> {
        all.iter().map(|(spec, needs)| (id(spec), needs.iter().map(|it| id(it)).collect())).collect()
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
