//! The two versions: this product's, which people see, and Apache Mesos's, which clients compare.

use std::borrow::Cow;

use crate::json::Object;

/// The Apache Mesos version whose API is implemented. Clients use it for feature detection.
pub const API_LEVEL: &str = "1.11.0";

/// The version of this product.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Separates [`API_LEVEL`] from [`VERSION`]. It starts the build metadata of SemVer, which comparisons ignore.
const SEPARATOR: &str = "+mesos-rs.";

/// Returns the version that an agent registers with, such as `1.11.0+mesos-rs.1.0.0`.
pub fn agent_version() -> String {
    format!("{API_LEVEL}{SEPARATOR}{VERSION}")
}

/// Returns the part of a registered agent's version that Apache's clients compare.
pub fn api_level_of(agent_version: &str) -> &str {
    agent_version.split_once(SEPARATOR).map_or(agent_version, |(level, _)| level)
}

/// Returns a registered agent's version for display: `1.0.0` for this product, and otherwise `Apache 1.9.0`.
pub fn product_version_of(agent_version: &str) -> Cow<'_, str> {
    match agent_version.split_once(SEPARATOR) {
        Some((_, version)) => version.into(),
        None => format!("Apache {agent_version}").into(),
    }
}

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
    implementation.field("version", VERSION);
    implementation.end();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_the_api_level_and_people_get_the_product_version() {
        let own = agent_version();
        assert_eq!((api_level_of(&own), &*product_version_of(&own)), (API_LEVEL, VERSION));
        assert_eq!((api_level_of("1.9.0+x"), &*product_version_of("1.9.0+x")), ("1.9.0+x", "Apache 1.9.0+x"));
    }
}
