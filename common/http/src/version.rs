//! The version, for `/version` and `/state`.

use crate::json::Object;

/// The Apache Mesos version whose API is implemented. Clients use it for feature detection.
pub const API_LEVEL: &str = "1.11.0";

/// Returns the JSON body of `/version`.
pub fn version_document() -> Vec<u8> {
    let mut out = Vec::new();
    let mut object = Object::new(&mut out);
    write_version(&mut object);
    object.end();
    out
}

/// Writes the version fields: [`API_LEVEL`], and this implementation's name and version.
pub fn write_version(object: &mut Object<'_>) {
    object.field("version", API_LEVEL);
    // Empty, so that builds are reproducible.
    object.field("build_date", "");
    object.serialize("build_time", &0.0);
    object.field("build_user", "");
    let mut implementation = object.object("implementation");
    implementation.field("name", "mesos-rs");
    implementation.field("version", env!("CARGO_PKG_VERSION"));
    implementation.end();
}
