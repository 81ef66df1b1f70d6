//! Finds a row by what people call it.

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::columns::{Object, text};
use super::{List, PART, Window, joined};
use crate::client::{Client, path};
use crate::refusal::Refusal;

/// The most candidates that an error names.
const CANDIDATES_MAX: usize = 10;

fn ask(list: &List, client: &Client, filter: &str, rows: usize) -> anyhow::Result<Window> {
    let view = format!("/views/{}", list.view);
    client.get_json(&path(&view, &[("filter", filter), ("rows", &rows.to_string())]))
}

/// The only row with this name or host, this id, or a beginning or an end of its id. `filter` leaves others out.
pub(crate) fn find(list: &List, client: &Client, name: &str, filter: &str) -> anyhow::Result<Object> {
    if name.trim_matches(['"', ',', ' ']).is_empty() {
        return Err(Refusal::Usage(format!("`{name}` names nothing")).into());
    }
    let one = list.view.trim_end_matches('s');
    let id = list.key.last().copied().unwrap_or(list.name);
    for key in list.called {
        let mut found = ask(list, client, &format!("{key}:\"{name}\" {filter}"), CANDIDATES_MAX)?;
        // The whole id may be the beginning of others.
        if let Some(exact) = found.rows.iter().position(|row| found.matching > 1 && text(row, id) == name) {
            return Ok(found.rows.swap_remove(exact));
        }
        match found.matching {
            0 => {}
            1 => return found.rows.pop().ok_or_else(|| anyhow::anyhow!("the {one} `{name}` has just gone")),
            n => {
                let ids: Vec<_> = found.rows.iter().map(|row| text(row, id)).collect();
                let (ids, view) = (ids.join(", "), list.view);
                let why = format!("{n} {view} are called `{name}`; name one by its id: {ids}");
                return Err(Refusal::Usage(why).into());
            }
        }
    }
    // Those that contain the name, or else as much of its beginning as any does: m7 for `m77`.
    let begins = name.char_indices().rev().map(|(at, last)| &name[..at + last.len_utf8()]);
    let near = begins
        .filter_map(|begin| ask(list, client, &format!("\"{begin}\" {filter}"), CANDIDATES_MAX).ok())
        .find(|window| window.matching > 0);
    let near: Vec<_> = near.iter().flat_map(|window| &window.rows).map(|row| text(row, list.name)).collect();
    let there_are = if near.is_empty() { String::new() } else { format!("; there are {}", near.join(", ")) };
    Err(Refusal::NotFound(format!("no {one} `{name}`{there_are} (`mesos {}`)", list.view)).into())
}

/// The rows that these words mean: names, or a filter such as `rack:r7` if one of them has a colon. At least one.
pub(crate) fn find_all<T: DeserializeOwned>(
    list: &List,
    client: &Client,
    words: &[String],
    filter: &str,
) -> anyhow::Result<Vec<T>> {
    let mut rows: Vec<Object> = Vec::new();
    if words.iter().any(|word| word.contains(':')) {
        // Masters leave out a term without a value, and would keep all rows.
        let is_open = |word: &&String| word.trim_end_matches(['"', ',', ' ']).ends_with(':');
        if let Some(word) = words.iter().find(is_open) {
            return Err(Refusal::Usage(format!("`{word}` has no value")).into());
        }
        let wanted = joined(&words.iter().map(String::as_str).collect::<Vec<_>>());
        let found = ask(list, client, &format!("{wanted} {filter}"), PART)?;
        if found.matching == 0 {
            let why = format!("no {} match `{wanted}`", list.view);
            return Err(Refusal::NotFound(why).into());
        }
        if found.matching > found.rows.len() {
            let why = format!(
                "{} {} match `{wanted}`; at most {PART} can be changed at once",
                found.matching, list.view
            );
            return Err(Refusal::Usage(why).into());
        }
        rows = found.rows;
    } else {
        for word in words {
            let row = find(list, client, word, filter)?;
            if !rows.contains(&row) {
                rows.push(row);
            }
        }
    }
    let rows = rows.into_iter().map(|row| serde_json::from_value(Value::Object(row)));
    Ok(rows.collect::<Result<_, _>>()?)
}
