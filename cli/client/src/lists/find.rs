//! Resolves user-supplied names to rows.

use anyhow::bail;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::columns::{Object, text};
use super::{List, joined};
use crate::client::{Client, PAGE_SIZE};
use crate::error::CommandError;

/// Maximum number of candidates listed in an error message.
const CANDIDATES_MAX: usize = 10;

/// Finds the only row that matches `filter` and has this name, hostname, ID, ID prefix or ID suffix.
pub(crate) fn find<T: DeserializeOwned>(
    list: &List<impl Sized>,
    client: &Client,
    name: &str,
    filter: &str,
) -> anyhow::Result<T> {
    Ok(serde_json::from_value(Value::Object(find_fields(list, client, name, filter)?))?)
}

fn find_fields<R>(list: &List<R>, client: &Client, name: &str, filter: &str) -> anyhow::Result<Object> {
    if name.trim_matches(['"', ',', ' ']).is_empty() {
        bail!(CommandError::Usage(format!("`{name}` names nothing")));
    }
    let one = list.view.trim_end_matches('s');
    let id = list.key.last().copied().unwrap_or(list.name);
    for key in list.name_fields {
        let mut found =
            client.page::<Object>(list.view, &format!("{key}:\"{name}\" {filter}"), "", CANDIDATES_MAX)?;
        // An exact ID may also be a prefix of other IDs.
        if let Some(exact) = found.rows.iter().position(|row| found.matching > 1 && text(row, id) == name) {
            return Ok(found.rows.swap_remove(exact));
        }
        match found.matching {
            0 => {}
            1 => {
                return found
                    .rows
                    .pop()
                    .ok_or_else(|| anyhow::anyhow!("the {one} `{name}` no longer exists"));
            }
            n => {
                // Two schedulers of one kind differ in their address, and two agents of one host in their state.
                let shown = |row: &Object| match row.get("url").and_then(Value::as_str) {
                    Some(url) => format!("{} at {url}", text(row, id)),
                    None if row.contains_key("state") => {
                        format!("{} ({})", text(row, id), text(row, "state"))
                    }
                    None => text(row, id),
                };
                let ids: Vec<_> = found.rows.iter().map(shown).collect();
                let (ids, view) = (ids.join(", "), list.view);
                let why = format!("{n} {view} are named `{name}`; specify one by ID: {ids}");
                bail!(CommandError::Usage(why));
            }
        }
    }
    // Suggest rows that contain the longest matching prefix of the name: m7 for `m77`.
    let begins = name.char_indices().rev().map(|(at, last)| &name[..at + last.len_utf8()]);
    let near = begins
        .filter_map(|begin| {
            client.page::<Object>(list.view, &format!("\"{begin}\" {filter}"), "", CANDIDATES_MAX).ok()
        })
        .find(|window| window.matching > 0);
    let near: Vec<_> = near.iter().flat_map(|window| &window.rows).map(|row| text(row, list.name)).collect();
    let there_are = if near.is_empty() { String::new() } else { format!("; there are {}", near.join(", ")) };
    Err(CommandError::NotFound(format!(
        "no {one} `{name}`{there_are} (`mesos {}`)",
        crate::command_path::path_of(list.view)
    ))
    .into())
}

/// Resolves names to rows, or applies the words as a filter such as `rack:r7` if any contains a colon. Fails
/// if nothing matches.
pub(crate) fn find_all<T: DeserializeOwned>(
    list: &List<impl Sized>,
    client: &Client,
    words: &[String],
    filter: &str,
) -> anyhow::Result<Vec<T>> {
    let mut rows: Vec<Object> = Vec::new();
    if words.iter().any(|word| word.contains(':')) {
        // The master ignores a term without a value, which would select every row.
        let is_open = |word: &&String| word.trim_end_matches(['"', ',', ' ']).ends_with(':');
        if let Some(word) = words.iter().find(is_open) {
            bail!(CommandError::Usage(format!("`{word}` has no value")));
        }
        let wanted = joined(words);
        let found = client.page::<Object>(list.view, &format!("{wanted} {filter}"), "", PAGE_SIZE)?;
        if found.matching == 0 {
            let why = format!("no {} match `{wanted}`", list.view);
            bail!(CommandError::NotFound(why));
        }
        if found.matching > found.rows.len() {
            let why = format!(
                "{} {} match `{wanted}`; at most {PAGE_SIZE} can be changed at once",
                found.matching, list.view
            );
            bail!(CommandError::Usage(why));
        }
        rows = found.rows;
    } else {
        for word in words {
            let row = find_fields(list, client, word, filter)?;
            if !rows.contains(&row) {
                rows.push(row);
            }
        }
    }
    let rows = rows.into_iter().map(|row| serde_json::from_value(Value::Object(row)));
    Ok(rows.collect::<Result<_, _>>()?)
}
