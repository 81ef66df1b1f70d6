//! List views for the web UI and the CLI, filtered, sorted and paginated on the master.
//!
//! ```text
//! GET /views/tasks ─┐                                        ┌─ rows/, problems, summary
//!                   ├─► Viewer ─► snapshot ─► another thread ┤
//! /live (tabs) ─────┘     │           limited ┘              └─ filter, window
//!
//! Without a reader, the lists cost only that sample, the bounded event history, and the polling of each
//! scheduler that reports problems.
//!                         └─ every 5 s: history, clock skew, and the start times of problems
//! ```
//!
//! Response sizes do not grow with the cluster, and the master actor only hands out snapshots.

mod error;
mod events;
mod history;
mod limited;
mod problems;
mod routes;
mod rows;
mod skew;
mod summary;
mod tabs;
mod totals;
mod unanswered;
mod value;
mod viewer;
mod why;
mod window;

use std::collections::BTreeMap;
use std::sync::Arc;

use error::QueryError;
use events::Events;
use history::History;
use mesos_allocator::explain::RoleTree;
use mesos_api::filter::Filter;
use mesos_http::json::Object;
use mesos_registry::{Entries, MemberStatus};
use problems::{ProblemRow, ProblemStartTimes, conditions, problems};
pub(crate) use routes::Lists;
use summary::summary;
use window::{Query, ROWS_MAX, Window};

use crate::Snapshot;

/// All data that views are rendered from, at one point in time.
#[derive(Clone)]
struct ViewSnapshot {
    /// Filtered by the client's permissions.
    snapshot: Arc<Snapshot>,
    /// Unix time in seconds.
    now: f64,
    /// The monotonic clock at `now`.
    monotonic: libprocess::Time,
    clocks: Arc<skew::ClockOffsets>,
    roles: Arc<RoleTree>,
    /// Not filtered by the client's permissions.
    all_roles: Arc<RoleTree>,
    masters: Vec<MemberStatus>,
    /// The key-value store of each principal. Not filtered by the client's permissions.
    stores: Vec<Entries>,
    history: Arc<History>,
    since: Arc<ProblemStartTimes>,
    events: Arc<Events>,
}

impl ViewSnapshot {
    /// Returns the `host:port` and the contender of each standby that the leader has heard from lately.
    fn standbys(&self) -> impl Iterator<Item = (&str, libprocess::Upid)> {
        const SILENT_MS: u64 = 2000;
        self.masters.iter().filter_map(|member| {
            let address = member.address.filter(|_| member.heard_ms_ago.is_some_and(|ms| ms < SILENT_MS))?;
            Some((member.host_port.as_str(), libprocess::Upid::new(mesos_detector::CONTENDER, address)))
        })
    }

    /// Converts a past reading of the monotonic clock to Unix seconds.
    fn unix_secs(&self, at: libprocess::Time) -> f64 {
        // Rounded, or the jitter between reading the two clocks would make every row look changed.
        let offset = ((self.now - self.monotonic.as_secs_f64()) * 10.0).round() / 10.0;
        (at.as_secs_f64() + offset).min(self.now)
    }
}

/// The view that a client requests.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum ViewQuery {
    List(List, Query),
    Summary,
    History,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum List {
    Agents,
    Tasks,
    Frameworks,
    Roles,
    Offers,
    Problems,
    Conditions,
    Machines,
    Masters,
    Events,
}

const LISTS: [(&str, List); 10] = [
    ("agents", List::Agents),
    ("tasks", List::Tasks),
    ("frameworks", List::Frameworks),
    ("roles", List::Roles),
    ("offers", List::Offers),
    ("problems", List::Problems),
    ("conditions", List::Conditions),
    ("machines", List::Machines),
    ("masters", List::Masters),
    ("events", List::Events),
];

/// A rendered view.
#[derive(Debug, PartialEq)]
enum ViewResult {
    Window(Window),
    /// A JSON document.
    Document(Vec<u8>),
}

impl ViewQuery {
    /// Parses a view name and its parameters: `filter`, `sort`, `from` and `rows`.
    fn parse(view: &str, parameters: &BTreeMap<String, String>) -> Result<ViewQuery, QueryError> {
        let list = match view {
            "summary" => return Ok(ViewQuery::Summary),
            "history" => return Ok(ViewQuery::History),
            _ => LISTS.iter().find(|(name, _)| *name == view).map(|(_, list)| *list),
        };
        let list = list.ok_or_else(|| QueryError::UnknownView { view: view.to_owned() })?;
        let text = |name: &str| parameters.get(name).map_or("", String::as_str);
        let number = |name: &'static str, default: usize, most: usize| match text(name) {
            "" => Ok(default),
            text => match text.parse::<usize>() {
                Ok(number) if number <= most => Ok(number),
                _ => Err(QueryError::InvalidNumber { name, value: text.to_owned(), max: most }),
            },
        };
        Ok(ViewQuery::List(
            list,
            Query {
                filter: Filter::parse(text("filter"))?,
                sort: text("sort").to_owned(),
                from: number("from", 0, u32::MAX as usize)?,
                rows: number("rows", 100, ROWS_MAX)?,
            },
        ))
    }

    fn show(&self, seen: &ViewSnapshot) -> Result<ViewResult, QueryError> {
        let (snapshot, now) = (&seen.snapshot, seen.now);
        let has_attribute = |name: &str| {
            let mut all = snapshot.agents.values().flat_map(|agent| &agent.info.attributes);
            // Without agents, attribute names cannot be validated.
            snapshot.agents.is_empty() || all.any(|attribute| attribute.name.eq_ignore_ascii_case(name))
        };
        let (list, query) = match self {
            ViewQuery::Summary => return Ok(ViewResult::Document(summary(seen, problems::count(seen)))),
            ViewQuery::History => return Ok(ViewResult::Document(seen.history.document())),
            ViewQuery::List(list, query) => (list, query),
        };
        match list {
            List::Agents => query.window(rows::agents(snapshot), now, has_attribute),
            List::Tasks => query.window(rows::tasks(snapshot), now, has_attribute),
            List::Frameworks => query.window(rows::frameworks(seen), now, has_attribute),
            List::Roles => query.window(rows::roles(&seen.roles), now, has_attribute),
            List::Offers => query.window(rows::offers(snapshot), now, has_attribute),
            List::Machines => query.window(rows::machines(snapshot), now, has_attribute),
            List::Masters => query.window(rows::masters(&seen.masters), now, has_attribute),
            List::Events => query.window(seen.events.rows(), now, has_attribute),
            List::Problems | List::Conditions => {
                let problems = if *list == List::Problems { problems(seen) } else { conditions(seen) };
                let rows = problems.iter().enumerate().map(|(rank, problem)| ProblemRow(problem, rank));
                query.window(rows, now, has_attribute)
            }
        }
        .map(ViewResult::Window)
    }
}

/// The response body of `GET /views/…`.
fn document(wanted: &ViewQuery, seen: &ViewSnapshot) -> Result<Vec<u8>, QueryError> {
    Ok(match wanted.show(seen)? {
        ViewResult::Document(document) => document,
        ViewResult::Window(window) => page(seen.snapshot.version, &window),
    })
}

/// Writes a [`mesos_api::views::Page`] around rows that are already serialized.
fn page(version: u64, window: &Window) -> Vec<u8> {
    let mut out = Vec::new();
    let mut object = Object::new(&mut out);
    object.serialize("version", &version);
    write_counts(&mut object, window);
    let mut rows = object.array("rows");
    window.rows.iter().for_each(|row| rows.raw(row));
    rows.end();
    object.end();
    out
}

fn write_counts(object: &mut Object<'_>, window: &Window) {
    object.serialize("total", &window.total);
    object.serialize("matching", &window.matching);
    let mut facets = object.array("facets");
    for (term, rows) in &window.facets {
        let mut facet = facets.object();
        facet.field("term", term);
        facet.serialize("rows", rows);
        facet.end();
    }
    facets.end();
}

#[cfg(test)]
mod tests {
    use mesos_api::views::{Facet, Page};

    use super::*;

    #[test]
    fn a_page_has_the_json_of_the_shared_type() {
        let term = "state:running".to_owned();
        let window =
            Window { total: 3, matching: 2, facets: vec![(term.clone(), 1)], rows: vec![b"7".to_vec()] };
        let shared = Page {
            version: Some(9),
            total: 3,
            matching: 2,
            facets: vec![Facet { term, rows: 1 }],
            rows: vec![7],
        };
        assert_eq!(String::from_utf8(page(9, &window)).unwrap(), mesos_api::json::to_string(&shared));
    }
}
