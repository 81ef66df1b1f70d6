//! Compiles the `.proto` files without `protoc`: protox parses them, and prost generates the types. The modules in
//! `build/` generate the table of all messages and their JSON form.

#[path = "build/json.rs"]
mod json;
#[path = "build/names.rs"]
mod names;
#[path = "build/schema.rs"]
mod schema;

use std::fs::OpenOptions;
use std::io::{Error, Result, Write};
use std::path::{Path, PathBuf};

use heck::ToUpperCamelCase;

/// Single-string ID messages, implemented by hand in `src/ids/message.rs` because prost always uses `String`.
const IDS: &[&str] =
    &["FrameworkID", "OfferID", "AgentID", "TaskID", "ExecutorID", "OperationID", "ResourceProviderID"];

fn main() -> Result<()> {
    println!("cargo:rerun-if-changed=proto");
    println!("cargo:rerun-if-changed=build");
    let descriptors = protox::compile(protos(Path::new("proto"))?, ["proto"]).map_err(Error::other)?;
    let out = PathBuf::from(std::env::var_os("OUT_DIR").ok_or_else(|| Error::other("cargo sets OUT_DIR"))?);

    let messages = schema::collect(&descriptors);
    std::fs::write(out.join("schema.rs"), schema::table(&messages).map_err(Error::other)?)?;
    std::fs::write(out.join("messages.rs"), schema::messages(&messages))?;
    std::fs::write(out.join("json.rs"), json::serialize(&messages).map_err(Error::other)?)?;

    let mut config = prost_build::Config::new();
    for id in IDS {
        config.extern_path(format!(".mesos.v1.{id}"), format!("crate::ids::{}", id.to_upper_camel_case()));
    }
    config.type_attribute(".mesos.v1.ContainerID", "#[derive(Eq, Hash, PartialOrd, Ord)]");
    // Ordered maps make the encoding deterministic.
    config.btree_map(["."]);
    // Box large, rarely set fields. Inline, they would quadruple the size of a resource and double the size
    // of a task.
    config.boxed(".mesos.v1.Resource.disk");
    for field in ["container", "discovery", "health_check"] {
        config.boxed(format!(".mesos.v1.Task.{field}"));
    }
    config.include_file("packages.rs").compile_well_known_types().compile_fds(descriptors)?;
    // Re-export the IDs from their package's module, like all other messages.
    let mut package = OpenOptions::new().append(true).open(out.join("mesos.v1.rs"))?;
    IDS.iter().try_for_each(|id| writeln!(package, "pub use crate::ids::{};", id.to_upper_camel_case()))
}

/// Returns all `.proto` files under a directory, in a deterministic order.
fn protos(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut entries =
        std::fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    entries.sort();
    let mut files = Vec::new();
    for path in entries {
        if path.is_dir() {
            files.extend(protos(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    Ok(files)
}
