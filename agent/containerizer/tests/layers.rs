//! Checks the order of the modules that `lib.rs` lists.

use std::fs;
use std::path::Path;

/// Returns the text of all files of a module, without comments.
fn code_of(path: &Path) -> String {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.map(|entry| code_of(&entry.expect("an entry").path())).collect();
    }
    let text = fs::read_to_string(path.with_extension("rs")).expect("a source file");
    text.lines().filter(|line| !line.trim_start().starts_with("//")).collect()
}

#[test]
fn a_module_imports_only_the_modules_before_it() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let root = include_str!("../src/lib.rs");
    let layers: Vec<_> =
        root.lines().filter_map(|line| line.split_once(". [`")?.1.split('`').next()).collect();
    assert_eq!(layers.len(), root.matches("pub mod ").count(), "the list has all modules");
    for (n, layer) in layers.iter().enumerate() {
        for path in code_of(&source.join(layer)).split("crate::").skip(1) {
            let imported = path.split(|it: char| !it.is_alphanumeric()).next().unwrap_or_default();
            assert!(layers[..=n].contains(&imported), "`{layer}` imports `crate::{imported}`");
        }
    }
}
