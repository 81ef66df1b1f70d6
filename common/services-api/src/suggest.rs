//! Suggests the name that a user has probably meant.

/// A longer name is not a misspelling, and the edit distance takes quadratic time.
const NAME_BYTES_MAX: usize = 64;

/// Returns the `known` name that `name` most likely misspells. Case, `_` and `-` are ignored. A name matches if at
/// most two letters and a third of its length differ (Damerau-Levenshtein), or if one name abbreviates the other.
///
/// ```
/// use mesos_services_api::nearest_match;
///
/// assert_eq!(nearest_match("instnaces", ["mem", "instances"]), Some("instances"));
/// assert_eq!(nearest_match("colour", ["mem", "instances"]), None);
/// ```
pub fn nearest_match<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    let fold = |name: &str| name.replace(['_', '-'], "").to_lowercase();
    let name = fold(name);
    let scored = known.into_iter().filter_map(|candidate| {
        let other = fold(candidate);
        let distance = strsim::osa_distance(&name, &other);
        let abbreviates =
            name.len().min(other.len()) >= 3 && (name.starts_with(&other) || other.starts_with(&name));
        (distance <= (name.len().max(other.len()) / 3).min(2) || abbreviates).then_some((distance, candidate))
    });
    scored.min().map(|(_, candidate)| candidate)
}
