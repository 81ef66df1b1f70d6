//! Parses resources in the text format of `--resources`.

use std::collections::HashMap;

use super::{ANY_ROLE, Entry, ResourceError, Resources, Value, ValueError};
use crate::json::{self, JsonError};
use crate::v1;
use crate::v1::resource::{ReservationInfo, reservation_info};

/// An error parsing resources.
#[allow(missing_docs)] // The error messages document the variants.
#[derive(Debug, thiserror::Error)]
pub enum ParseError {
    #[error("'{0}': write name:value or name(role):value, with one ':'")]
    Colon(String),
    #[error("'{0}': the role must follow the name in parentheses, as in mem(prod):512")]
    Parentheses(String),
    #[error("'{0}': the name is missing")]
    NoName(String),
    #[error("'{item}': {reason}")]
    Value { item: String, reason: ValueError },
    #[error(transparent)]
    Json(#[from] JsonError),
    #[error(
        "resources in JSON are a list: [{{\"name\":\"cpus\",\"type\":\"SCALAR\",\"scalar\":{{\"value\":4}}}}]"
    )]
    NotAList,
    #[error("resource '{name}' {what}, which is only possible while an agent runs")]
    AtRunTime { name: String, what: &'static str },
    #[error(transparent)]
    Resource(#[from] ResourceError),
}

/// Like [`Resources::parse`], but keeps empty entries, because `gpus:0` disables GPU detection on an agent.
///
/// # Errors
///
/// Returns an error that names the invalid item.
pub fn parse_list(text: &str, default_role: &str) -> Result<Vec<Entry>, ParseError> {
    let entries = match serde_json::from_str(text) {
        Ok(json) => parse_json(&json, default_role)?,
        Err(_) => parse_text(text, default_role)?,
    };
    reject_conflicting_types(&entries)?;
    Ok(entries)
}

fn parse_text(text: &str, default_role: &str) -> Result<Vec<Entry>, ParseError> {
    text.split(';')
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .map(|item| parse_item(item, default_role))
        .collect()
}

impl Resources {
    /// Parses `name[(role)]:value` items separated by `;`, such as
    /// `cpus:24;mem(prod):24576;ports:[21000-24000];bugs:{a,b}`. Items without a role get `default_role`. Any
    /// role other than `*` creates a static reservation.
    ///
    /// Also accepts a JSON array of `Resource` messages, which may have disk information or be shared.
    /// Persistent volumes, dynamic reservations and revocable resources are rejected, because they can only
    /// be created at run time.
    ///
    /// # Errors
    ///
    /// Returns an error that names the invalid item.
    pub fn parse(text: &str, default_role: &str) -> Result<Resources, ParseError> {
        Ok(parse_list(text, default_role)?.into_iter().collect())
    }
}

fn parse_item(item: &str, default_role: &str) -> Result<Entry, ParseError> {
    let mut halves = item.split(':');
    let (Some(key), Some(value), None) = (halves.next(), halves.next(), halves.next()) else {
        return Err(ParseError::Colon(item.to_owned()));
    };
    let (name, role) = match key.split_once('(') {
        None if key.contains(')') => return Err(ParseError::Parentheses(item.to_owned())),
        None => (key.trim(), default_role),
        Some((name, rest)) => match rest.trim_end().strip_suffix(')') {
            Some(role) => (name.trim(), role.trim()),
            None => return Err(ParseError::Parentheses(item.to_owned())),
        },
    };
    if name.is_empty() {
        return Err(ParseError::NoName(item.to_owned()));
    }
    let value: Value = value.parse().map_err(|reason| ParseError::Value { item: item.to_owned(), reason })?;
    let entry = Entry::new(name, value);
    if name == "gpus"
        && let Some(amount) = entry.scalar()
        && !amount.is_whole()
    {
        return Err(ResourceError::PartOfGpu(amount).into());
    }
    if role == ANY_ROLE {
        return Ok(entry);
    }
    super::validate::reserved_role(name, role)?;
    Ok(entry.reserved(ReservationInfo {
        r#type: Some(reservation_info::Type::Static.into()),
        role: Some(role.to_owned()),
        ..ReservationInfo::default()
    }))
}

#[allow(deprecated)] // The old format of reservations is accepted.
fn parse_json(json: &serde_json::Value, default_role: &str) -> Result<Vec<Entry>, ParseError> {
    let list = json.as_array().ok_or(ParseError::NotAList)?;
    list.iter()
        .map(|item| {
            let mut resource: v1::Resource = json::from_value(item)?;
            if resource.reservations.is_empty() && resource.role.is_none() {
                resource.role = Some(default_role.to_owned());
            }
            super::require_whole_gpus(&resource)?;
            let entry = Entry::try_from(&resource)?;
            match at_run_time(&entry) {
                Some(what) => Err(ParseError::AtRunTime { name: resource.name, what }),
                None => Ok(entry),
            }
        })
        .collect()
}

fn at_run_time(entry: &Entry) -> Option<&'static str> {
    if entry.is_persistent_volume() {
        Some("is a persistent volume")
    } else if entry.is_revocable() {
        Some("is revocable")
    } else if entry.reservations().iter().any(super::metadata::is_dynamic) {
        Some("is reserved dynamically")
    } else if entry.has_refined_reservation() {
        Some("has a refined reservation")
    } else if entry.allocated_to().is_some() {
        Some("is allocated")
    } else {
        None
    }
}

/// Rejects a name that is used with two different types, regardless of role.
fn reject_conflicting_types(entries: &[Entry]) -> Result<(), ParseError> {
    let mut types = HashMap::new();
    for entry in entries {
        let kind = entry.value().kind();
        if *types.entry(entry.name()).or_insert(kind) != kind {
            return Err(ResourceError::TwoTypes(entry.name().to_string()).into());
        }
    }
    Ok(())
}
