//! Checks that no folder of any crate is part of an import cycle among sibling modules.
//!
//! Files that are siblings may import each other. The check reads the paths that start with `crate` or `super`, outside
//! of tests. A name that an ancestor imports or re-exports counts for the module that it comes from.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};

/// Directories that are not checked.
const EXEMPT: &[&str] = &["benches"];

/// A module's file or folder from the root of the repository, without `.rs` or `mod.rs`.
type Module = PathBuf;

/// For each module, the siblings that it imports, and the imports that tie them.
type Graph = BTreeMap<Module, BTreeMap<Module, BTreeSet<String>>>;

/// Adds the modules below `directory` with their code, except for tests.
fn read_modules(root: &Path, directory: &Path, modules: &mut BTreeMap<Module, String>) {
    for entry in fs::read_dir(root.join(directory)).unwrap().map(Result::unwrap) {
        let path = directory.join(entry.file_name());
        let name = path.file_stem().unwrap().to_str().unwrap();
        let is_test = name.ends_with("tests") || name == "histories";
        if is_test || name.starts_with('.') || name == "target" || EXEMPT.contains(&path.to_str().unwrap()) {
            continue;
        }
        if entry.file_type().unwrap().is_dir() {
            read_modules(root, &path, modules);
        } else if path.extension() == Some("rs".as_ref()) && path.iter().any(|part| part == "src") {
            let is_parent = matches!(name, "mod" | "lib" | "main");
            let module = if is_parent { directory.to_owned() } else { directory.join(name) };
            modules.entry(module).or_default().push_str(&code(&fs::read_to_string(entry.path()).unwrap()));
        }
    }
}

/// Removes the comments and the inline test module.
fn code(source: &str) -> String {
    let lines = source.lines().take_while(|line| !line.ends_with("mod tests {"));
    lines.flat_map(|line| [line.split("//").next().unwrap(), "\n"]).collect()
}

/// Expands the path or use tree at the start of `text`, such as `a::{b, c::D}`, into `paths`. Returns the rest of `text`.
fn expand<'a>(prefix: &str, text: &'a str, paths: &mut Vec<String>) -> &'a str {
    let text = text.trim_start();
    let end = text.find(|c: char| !c.is_alphanumeric() && !"_:".contains(c)).unwrap_or(text.len());
    let (path, mut rest) = (format!("{prefix}{}", &text[..end]), &text[end..]);
    if !rest.starts_with('{') {
        paths.push(path);
        return rest;
    }
    while !rest.starts_with('}') {
        rest = expand(&path, &rest[1..], paths).trim_start_matches(|c| c != ',' && c != '}');
    }
    &rest[1..]
}

/// Returns the paths in `code` that start with `crate` or `super`.
fn imports(code: &str) -> Vec<String> {
    let mut paths = Vec::new();
    for (start, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
        if !code[..start].ends_with(|c: char| c.is_alphanumeric() || "_:".contains(c)) {
            expand("", &code[start..], &mut paths);
        }
    }
    paths
}

/// Returns the path from which a top-level `use` in `code` takes `name`.
fn origin(code: &str, name: &str) -> Option<String> {
    let mut paths = Vec::new();
    for (start, keyword) in code.match_indices("use ") {
        let before = code[..start].rsplit('\n').next().unwrap();
        if before.is_empty() || before.starts_with("pub") {
            expand("", &code[start + keyword.len()..], &mut paths);
        }
    }
    paths.into_iter().find(|path| path.rsplit("::").next() == Some(name))
}

/// Returns the innermost module that `path` names, as seen from the module `from`.
fn resolve(from: &Module, path: &str, modules: &BTreeMap<Module, String>) -> Module {
    let mut module = from.clone();
    for segment in path.split("::") {
        match segment {
            "crate" => module = from.ancestors().find(|it| it.ends_with("src")).unwrap().to_owned(),
            "self" => {}
            "super" => _ = module.pop(),
            _ if modules.contains_key(&module.join(segment)) => module.push(segment),
            _ => {
                let is_ancestor = module != *from && from.starts_with(&module);
                let origin =
                    modules.get(&module).filter(|_| is_ancestor).and_then(|code| origin(code, segment));
                return origin.map_or(module.clone(), |path| resolve(&module, &path, modules));
            }
        }
    }
    module
}

fn sibling_graph(modules: &BTreeMap<Module, String>) -> Graph {
    let mut graph = Graph::new();
    for (from, code) in modules {
        for path in imports(code) {
            let to = resolve(from, &path, modules);
            // A module and its ancestors may import each other.
            let Some(depth) = from.iter().zip(&to).position(|(a, b)| a != b) else { continue };
            let [importer, imported] = [from, &to].map(|it| Module::from_iter(it.iter().take(depth + 1)));
            let ties = graph.entry(importer).or_default().entry(imported).or_default();
            ties.insert(format!("{} uses {path}", from.display()));
        }
    }
    graph
}

/// Returns the imports along a shortest cycle through `start`, found by breadth-first search.
fn cycle_through(graph: &Graph, start: &Module) -> Option<Vec<String>> {
    let (mut queue, mut visited) = (VecDeque::from([(start, Vec::new())]), BTreeSet::new());
    while let Some((module, way)) = queue.pop_front() {
        for (next, ties) in graph.get(module).into_iter().flatten() {
            let way = Vec::from_iter(way.iter().chain(ties).cloned());
            if next == start {
                return Some(way);
            }
            if visited.insert(next) {
                queue.push_back((next, way));
            }
        }
    }
    None
}

#[test]
fn no_folder_is_part_of_an_import_cycle() {
    let mut modules = BTreeMap::new();
    read_modules(Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap(), Path::new(""), &mut modules);
    let graph = sibling_graph(&modules);
    assert!(graph.contains_key(Path::new("master/src/cluster/tables")), "the imports were not found");

    let folders = BTreeSet::from_iter(modules.keys().filter_map(|it| it.parent().map(Path::to_owned)));
    let mut report = String::new();
    for folder in &folders {
        if let Some(ties) = cycle_through(&graph, folder) {
            report += &format!("\n{}/ is part of a cycle:\n    {}\n", folder.display(), ties.join("\n    "));
        }
    }
    assert!(report.is_empty(), "move the shared items to a lower module\n{report}");
}
