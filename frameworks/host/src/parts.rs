//! Splits values that exceed the store's write limit, such as a deployment of thousands of services.
//!
//! The first part is stored under the value's own key, and part `n` under `+n+key`.

use std::collections::BTreeMap;

use super::Entry;

/// Escaping JSON inside JSON can double its size, and a write is limited to [`api::store::CHANGE_MAX`] bytes.
const PART_BYTES: usize = 1 << 20;

fn part_key(key: &str, n: usize) -> String {
    if n == 0 { key.to_owned() } else { format!("+{n}+{key}") }
}

/// Returns the entries that write or delete a value, plus deletions for the leftover parts of its previous
/// value. `exists` reports whether a key is stored.
pub(super) fn split((key, value): Entry, exists: impl Fn(&str) -> bool) -> Vec<Entry> {
    let mut entries = Vec::new();
    match value {
        Some(value) if value.len() > PART_BYTES => {
            let mut rest = value.as_str();
            while !rest.is_empty() {
                let end = (0..=PART_BYTES.min(rest.len())).rfind(|at| rest.is_char_boundary(*at));
                let (part, more) = rest.split_at(end.unwrap_or(rest.len()));
                entries.push((part_key(&key, entries.len()), Some(part.to_owned())));
                rest = more;
            }
        }
        value => entries.push((key.clone(), value)),
    }
    let stale = (entries.len()..).map(|n| part_key(&key, n)).take_while(|key| exists(key));
    entries.extend(stale.map(|key| (key, None)));
    entries
}

/// Reassembles split values.
pub(super) fn join(entries: BTreeMap<String, String>) -> BTreeMap<String, String> {
    let (mut parts, mut values): (BTreeMap<_, _>, BTreeMap<_, _>) =
        entries.into_iter().partition(|(key, _)| key.starts_with('+'));
    if !parts.is_empty() {
        for (key, value) in &mut values {
            value.extend((1..).map_while(|n| parts.remove(&part_key(key, n))));
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_of_any_length_is_read_as_it_was_written() {
        let mut store: BTreeMap<String, String> = BTreeMap::new();
        for length in [Some(4 * PART_BYTES), Some(PART_BYTES / 2), Some(1), Some(PART_BYTES), None] {
            let value = length.map(|n| "€".repeat(n));
            for (key, part) in split(("a".to_owned(), value.clone()), |key| store.contains_key(key)) {
                assert!(part.as_ref().is_none_or(|it| it.len() <= PART_BYTES));
                match part {
                    Some(part) => store.insert(key, part),
                    None => store.remove(&key),
                };
            }
            assert!(join(store.clone()) == value.map(|it| ("a".to_owned(), it)).into_iter().collect());
        }
        assert!(store.is_empty());
    }
}
