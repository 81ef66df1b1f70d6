//! Finds what Cargo has built.

use std::path::PathBuf;

/// Returns the path of a file such as `mesos` or `examples/hello` in the nearest directory above the running test that has it.
/// How deep Cargo puts a test is not stable.
///
/// # Panics
/// If the file has not been built.
pub fn artifact(name: &str) -> PathBuf {
    let test = std::env::current_exe().expect("the path of the test executable");
    let found = test.ancestors().skip(1).map(|it| it.join(name)).find(|it| it.is_file());
    found.unwrap_or_else(|| panic!("no directory above {} has `{name}`; build it first", test.display()))
}
