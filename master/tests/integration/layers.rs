//! The modules of the crate import only from lower layers, so that there is no cycle.

use std::fs;
use std::path::Path;

/// From the bottom.
const LAYERS: [&[&str]; 9] = [
    &["stored_services", "team_store"],
    &["cluster", "endpoints", "health", "redirect"],
    &["flags", "snapshot"],
    &["views"],
    &["actor"],
    &["leadership"],
    &["admin_address", "owner", "self_check"],
    &["backups", "identity", "lists", "membership", "program_relay", "relay", "service_table"],
    &["start"],
];

fn source(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| source(&entry.unwrap().path())).collect(),
        Err(_) => fs::read_to_string(path).unwrap(),
    }
}

#[test]
fn imports_point_downwards() {
    let layer_of = |module: &str| LAYERS.iter().position(|layer| layer.contains(&module));
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("src")).unwrap() {
        let path = entry.unwrap().path();
        let module = path.file_stem().unwrap().to_str().unwrap();
        if module == "lib" {
            continue;
        }
        let (own, source) =
            (layer_of(module).unwrap_or_else(|| panic!("add `{module}` to a layer")), source(&path));
        let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
        for after in code.flat_map(|line| line.split("crate::").skip(1)) {
            let used = after.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap();
            match layer_of(used) {
                Some(layer) => assert!(layer < own || used == module, "`{module}` imports `{used}`"),
                // The crate's public API.
                None => assert!(
                    own > layer_of("leadership").unwrap(),
                    "`{module}` imports from the root: {after}"
                ),
            }
        }
    }
}
