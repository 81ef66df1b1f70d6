//! Turns the names in a Compose file into the segments of IDs.

/// Converts a name to lowercase letters, digits and inner dashes.
pub(crate) fn id_segment(name: &str) -> String {
    name.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-").trim_matches('-').to_owned()
}
