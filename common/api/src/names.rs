//! What a name stands for: `GET /find?name=web&kinds=service,stack&directory=/home/ada`.
//!
//! Each scheduler lists the objects that the client may view and that the name could mean. [`Lookup::choose`] then decides:
//!
//! 1. A prefix such as `job:` or a trailing slash, and then the kinds that the command takes, narrow the candidates.
//! 2. An ID wins over names.
//! 3. A job's name belongs to its user and its directory. Only a command that changes nothing may [look](Lookup::anywhere) elsewhere.
//! 4. A name must leave one candidate. Otherwise the error lists them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The most candidates that an error lists.
const LISTED_MAX: usize = 10;

/// The kind of an [`Object`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The services that are deployed together.
    Stack,
    /// A service, which may have a schedule or run once.
    Service,
    /// A job in the queue, or some tasks of an array.
    Job,
}

impl Kind {
    /// Every kind.
    pub const ALL: &[Kind] = &[Kind::Stack, Kind::Service, Kind::Job];

    /// Parses a kind's name.
    pub fn parse(word: &str) -> Option<Kind> {
        Kind::ALL.iter().copied().find(|kind| kind.to_string() == word)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Stack => "stack",
            Kind::Service => "service",
            Kind::Job => "job",
        })
    }
}

/// A stack, a service or a job. Displayed as `service /shop/web`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Object {
    /// Which scheduler has it.
    pub kind: Kind,
    /// Such as `/shop`, `/shop/web`, `12` or `12_3`.
    pub id: String,
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.id)
    }
}

/// How a name matches an object, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Match {
    /// It is the object's ID.
    Id,
    /// It is the name of a job, or the end of a path.
    Name,
    /// It is the name of the client's job in another directory.
    Elsewhere,
    /// It is the name of another user's job, which only its ID selects.
    Foreign,
}

impl Match {
    /// Matches a path such as `/eng/shop/db`. Its names are `db`, `shop/db` and `eng/shop/db`, also as DNS writes them
    /// (`db.shop`) and as task IDs do (`shop_db`).
    pub fn of_path(name: &str, path: &str) -> Option<Match> {
        let parts = Vec::from_iter(path.split('/').skip(1));
        let is_name = |end: &[&str]| {
            let reversed = Vec::from_iter(end.iter().rev().copied());
            [end.join("/"), end.join("_"), reversed.join(".")].iter().any(|it| it == name)
        };
        if name == path {
            Some(Match::Id)
        } else {
            (0..parts.len()).any(|n| is_name(&parts[n..])).then_some(Match::Name)
        }
    }
}

/// An object that a name could mean.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidate {
    /// The object.
    pub object: Object,
    /// How the name matches it.
    pub by: Match,
}

/// A name, and what a command can do with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lookup {
    /// As the user has written it.
    pub word: String,
    /// The kinds that the command takes.
    pub kinds: Vec<Kind>,
    /// Whether a job from another directory will do.
    pub anywhere: bool,
}

/// Why a name stands for no object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages document the variants")]
pub enum NameError {
    #[error("no stack, service or job is named `{}`; `mesos ps` lists them", libprocess::quoted(.0))]
    Unknown(String),
    #[error(
        "`{}` is the {found}, but this command takes a {}",
        libprocess::quoted(word),
        joined(kinds, " or a ")
    )]
    WrongKind { word: String, found: Object, kinds: Vec<Kind> },
    #[error("`{}` is ambiguous; give the ID of one: {}", libprocess::quoted(.0), joined(.1, ", "))]
    Ambiguous(String, Vec<Object>),
    #[error("only jobs of other users are named `{}`; give the ID of one: {}", libprocess::quoted(.0), joined(.1, ", "))]
    Foreign(String, Vec<Object>),
    #[error("only jobs in other directories are named `{}`; give the ID of one: {}", libprocess::quoted(.0), joined(.1, ", "))]
    Elsewhere(String, Vec<Object>),
}

fn joined(items: &[impl ToString], separator: &str) -> String {
    let more = (items.len() > LISTED_MAX).then(|| format!("and {} more", items.len() - LISTED_MAX));
    Vec::from_iter(items.iter().take(LISTED_MAX).map(ToString::to_string).chain(more)).join(separator)
}

impl Lookup {
    /// Returns the kind that the word asks for, and the name that the schedulers match.
    pub fn name(&self) -> (Option<Kind>, &str) {
        let prefixed = self.word.split_once(':').and_then(|(kind, name)| Some((Kind::parse(kind)?, name)));
        match (prefixed, self.word.strip_suffix('/')) {
            (Some((kind, name)), _) => (Some(kind), name),
            (None, Some(name)) => (Some(Kind::Stack), name),
            (None, None) => (None, &self.word),
        }
    }

    /// Returns whether an object of this kind can be the answer.
    pub fn takes(&self, kind: Kind) -> bool {
        self.kinds.contains(&kind) && self.name().0.is_none_or(|it| it == kind)
    }

    /// Applies the rules of this module.
    ///
    /// # Errors
    /// Each [`NameError`] says what would be right.
    pub fn choose(&self, mut candidates: Vec<Candidate>) -> Result<Object, NameError> {
        let word = self.word.clone();
        candidates.retain(|it| self.name().0.is_none_or(|kind| kind == it.object.kind));
        // A service that is a stack of its own comes first, and stands for both.
        candidates.sort_by_key(|it| (it.by, it.object.id.clone(), it.object.kind == Kind::Stack));
        let found = candidates.first().ok_or_else(|| NameError::Unknown(word.clone()))?.object.clone();
        candidates.retain(|it| self.kinds.contains(&it.object.kind));
        candidates.dedup_by(|one, other| one.object.id == other.object.id);
        let Some(best) = candidates.first().map(|it| it.by) else {
            return Err(NameError::WrongKind { word, found, kinds: self.kinds.clone() });
        };
        // A user in a subdirectory who means their job must not get a service of that name.
        let worst = if best == Match::Name { Match::Elsewhere } else { best };
        let mut objects =
            Vec::from_iter(candidates.into_iter().filter(|it| it.by <= worst).map(|it| it.object));
        match (best, objects.len()) {
            (Match::Foreign, _) => Err(NameError::Foreign(word, objects)),
            (Match::Elsewhere, _) if !self.anywhere => Err(NameError::Elsewhere(word, objects)),
            (_, 1) => Ok(objects.remove(0)),
            _ => Err(NameError::Ambiguous(word, objects)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Kind::{Job, Service, Stack};
    use super::*;

    fn find(word: &str, kinds: &[Kind]) -> String {
        let lookup = Lookup { word: word.to_owned(), kinds: kinds.to_vec(), anywhere: false };
        let name = lookup.name().1;
        let paths = [
            (Stack, "/eng/shop"),
            (Service, "/eng/shop/db"),
            (Stack, "/db"),
            (Service, "/db"),
            (Service, "/eng/12"),
        ];
        let jobs = [
            ("12", "shop", Match::Name),
            ("13", "theirs", Match::Foreign),
            ("14", "eng/shop", Match::Elsewhere),
        ];
        let of_job = |id, own, by| if name == id { Some(Match::Id) } else { (name == own).then_some(by) };
        let all = paths.map(|(kind, id)| (kind, id, Match::of_path(name, id))).into_iter();
        let all = all.chain(jobs.map(|(id, own, by)| (Job, id, of_job(id, own, by))));
        let candidates = all.filter_map(|(kind, id, by)| {
            Some(Candidate { object: Object { kind, id: id.to_owned() }, by: by? })
        });
        lookup.choose(candidates.collect()).map_or_else(|error| error.to_string(), |it| it.to_string())
    }

    #[test]
    fn a_job_in_another_directory_makes_a_name_ambiguous() {
        assert_eq!(
            find("eng/shop", &[Stack, Job]),
            "`eng/shop` is ambiguous; give the ID of one: stack /eng/shop, job 14"
        );
    }

    #[test]
    fn every_spelling_finds_the_service() {
        for word in [
            "/eng/shop/db",
            "eng/shop/db",
            "shop/db",
            "db.shop",
            "db.shop.eng",
            "eng_shop_db",
            "service:shop/db",
        ] {
            assert_eq!(find(word, Kind::ALL), "service /eng/shop/db", "{word}");
        }
        for word in ["", "/", "b", "hop/db", "/shop/db", "eng", "job:db"] {
            assert!(find(word, Kind::ALL).starts_with("no stack, service or job"), "{word}");
        }
    }

    #[test]
    fn a_name_is_narrowed_by_its_prefix_and_the_command_but_never_guessed() {
        for (word, kinds, expected) in [
            ("db", Kind::ALL, "`db` is ambiguous; give the ID of one: service /db, service /eng/shop/db"),
            ("shop", Kind::ALL, "`shop` is ambiguous; give the ID of one: stack /eng/shop, job 12"),
            ("shop/", Kind::ALL, "stack /eng/shop"),
            ("job:shop", Kind::ALL, "job 12"),
            ("shop", &[Job], "job 12"),
            ("/db", Kind::ALL, "service /db"),
            ("/db", &[Stack], "stack /db"),
            ("12", Kind::ALL, "job 12"),
            ("12", &[Service], "service /eng/12"),
            ("13", &[Service, Stack], "`13` is the job 13, but this command takes a service or a stack"),
            ("theirs", Kind::ALL, "only jobs of other users are named `theirs`; give the ID of one: job 13"),
        ] {
            assert_eq!(find(word, kinds), expected, "{word}");
        }
    }
}
