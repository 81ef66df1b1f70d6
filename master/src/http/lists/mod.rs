//! Lists for people: the web page and the command line see parts of them, filtered and sorted here.
//!
//! ```text
//!   GET /views/tasks ─┐                                        ┌─ rows/, problems, summary
//!                     ├─► Viewer ─► snapshot ─► another thread ┤
//!   /live (tabs) ─────┘     │           limited ┘              └─ filter, window
//!                           └─ every 5 s: history, and since when a problem lasts
//! ```
//!
//! No answer grows with the cluster, and the master's own actor only hands out snapshots.

mod events;
mod filter;
mod history;
mod limited;
mod problems;
mod rows;
mod summary;
mod tabs;
mod value;
mod viewer;
mod why;
mod window;

pub(crate) use viewer::Viewer;

use std::collections::BTreeMap;
use std::sync::Arc;

use allocator::explain::RoleTree;
use libprocess::quoted;
use web::json::Object;

use events::Events;
use filter::Filter;
use history::History;
use problems::{ProblemRow, Since, problems};
use summary::summary;
use window::{Query, ROWS_MAX, Window};

use crate::http::views::Snapshot;
use crate::registry::MemberStatus;

/// Everything that can be shown, at one moment.
#[derive(Clone)]
pub(super) struct Seen {
    /// Without what its reader may not see.
    snapshot: Arc<Snapshot>,
    /// Seconds since 1970.
    now: f64,
    roles: Arc<RoleTree>,
    masters: Vec<MemberStatus>,
    history: Arc<History>,
    since: Arc<Since>,
    events: Arc<Events>,
}

/// What a reader wants to see.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Wanted {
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
    Machines,
    Masters,
    Events,
}

const LISTS: [(&str, List); 9] = [
    ("agents", List::Agents),
    ("tasks", List::Tasks),
    ("frameworks", List::Frameworks),
    ("roles", List::Roles),
    ("offers", List::Offers),
    ("problems", List::Problems),
    ("machines", List::Machines),
    ("masters", List::Masters),
    ("events", List::Events),
];

/// What a reader sees.
#[derive(Debug, PartialEq)]
enum Shown {
    Window(Window),
    /// As JSON.
    Document(Vec<u8>),
}

impl Wanted {
    /// Reads the name of a view, and its parameters: `filter`, `sort`, `from` and `rows`.
    fn parse(view: &str, parameters: &BTreeMap<String, String>) -> Result<Wanted, String> {
        let list = match view {
            "summary" => return Ok(Wanted::Summary),
            "history" => return Ok(Wanted::History),
            _ => LISTS.iter().find(|(name, _)| *name == view).map(|(_, list)| *list),
        };
        let list = list.ok_or_else(|| {
            let names: Vec<_> = LISTS.iter().map(|(name, _)| *name).collect();
            format!(
                "there is no view `{}`; there are {}, summary and history",
                quoted(view),
                names.join(", ")
            )
        })?;
        let text = |name: &str| parameters.get(name).map_or("", String::as_str);
        let number = |name: &str, default: usize, most: usize| match text(name) {
            "" => Ok(default),
            text => match text.parse::<usize>() {
                Ok(number) if number <= most => Ok(number),
                _ => Err(format!(
                    "`{name}` is `{}`, but must be a whole number from 0 to {most}",
                    quoted(text)
                )),
            },
        };
        Ok(Wanted::List(
            list,
            Query {
                filter: Filter::parse(text("filter"))?,
                sort: text("sort").to_owned(),
                from: number("from", 0, u32::MAX as usize)?,
                rows: number("rows", 100, ROWS_MAX)?,
            },
        ))
    }

    fn wants_events(&self) -> bool {
        matches!(self, Wanted::List(List::Events, _))
    }

    fn show(&self, seen: &Seen) -> Result<Shown, String> {
        let (snapshot, now) = (&seen.snapshot, seen.now);
        let has_attribute = |name: &str| {
            let mut all = snapshot.agents.values().flat_map(|agent| &agent.info.attributes);
            // Nobody knows the attributes of a cluster without agents.
            snapshot.agents.is_empty() || all.any(|attribute| attribute.name.eq_ignore_ascii_case(name))
        };
        let (list, query) = match self {
            Wanted::Summary => return Ok(Shown::Document(summary(seen, problems(seen).len()))),
            Wanted::History => return Ok(Shown::Document(seen.history.document())),
            Wanted::List(list, query) => (list, query),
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
            List::Problems => {
                let problems = problems(seen);
                let rows = problems.iter().enumerate().map(|(rank, problem)| ProblemRow(problem, rank));
                query.window(rows, now, has_attribute)
            }
        }
        .map(Shown::Window)
    }
}

/// The answer to `GET /views/…`.
fn document(wanted: &Wanted, seen: &Seen) -> Result<Vec<u8>, String> {
    let window = match wanted.show(seen)? {
        Shown::Document(document) => return Ok(document),
        Shown::Window(window) => window,
    };
    let mut out = Vec::new();
    let mut object = Object::new(&mut out);
    object.serialize("version", &seen.snapshot.version);
    write_counts(&mut object, &window);
    let mut rows = object.array("rows");
    window.rows.iter().for_each(|row| rows.raw(row));
    rows.end();
    object.end();
    Ok(out)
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
