//! A job lacks no part of the data in silence: the user is asked once, and each submission names what it leaves out.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use anyhow::Context;
use mesos_batch_shipping::{MESOSIGNORE, Omission, escape_path};

use crate::output::counted;
use crate::prompt;

/// With more omitted entries, a directory is named in their place.
const ENTRIES_NAMED_MAX: usize = 3;
/// How many places a submission names for each reason. `--dry-run` names all.
const PLACES_SHOWN_MAX: usize = 20;

/// Omitted entries of one directory that are named, and asked about, together.
struct Place<'a> {
    reason: Omission,
    paths: Vec<&'a Path>,
}

impl Place<'_> {
    fn directory(&self) -> &Path {
        self.paths[0].parent().unwrap_or(Path::new(""))
    }

    fn name(&self) -> String {
        let text = |path: &Path| path.display().to_string().escape_debug().to_string();
        let first = text(self.paths[0]);
        match self.paths.len() {
            1 if self.reason != Omission::Link && self.paths[0].is_dir() => format!("{first}/"),
            1 => first,
            n => format!(
                "{first} and {} in ./{}",
                counted((n - 1) as f64, "other file"),
                text(self.directory())
            ),
        }
    }

    /// Returns the lines of `.mesosignore` that ship it.
    fn rules(&self) -> Vec<String> {
        if self.paths.len() > 1 && self.directory() != Path::new("") {
            return vec![format!("!/{}/*", escape_path(self.directory()))];
        }
        let mut rules = Vec::new();
        for path in &self.paths {
            rules.push(format!("!/{}", escape_path(path)));
            if path.is_dir() {
                rules.push(format!("!/{}/**", escape_path(path)));
            }
        }
        rules
    }
}

/// A directory, and a link, is always a place of its own.
fn places(omitted: &[(PathBuf, Omission)]) -> Vec<Place<'_>> {
    let mut groups = BTreeMap::<_, Vec<&Path>>::new();
    for (path, reason) in omitted {
        let key =
            if *reason == Omission::Link || path.is_dir() { Some(path.as_path()) } else { path.parent() };
        groups.entry((*reason, key)).or_default().push(path);
    }
    let mut places = Vec::new();
    for ((reason, _), paths) in groups {
        if paths.len() > ENTRIES_NAMED_MAX {
            places.push(Place { reason, paths });
        } else {
            places.extend(paths.into_iter().map(|path| Place { reason, paths: vec![path] }));
        }
    }
    places
}

/// Prints a line for each reason.
pub(super) fn report(omitted: &[(PathBuf, Omission)], names_all: bool) {
    for places in places(omitted).chunk_by(|one, other| one.reason == other.reason) {
        let n_shown = if names_all { places.len() } else { places.len().min(PLACES_SHOWN_MAX) };
        let mut names = Vec::from_iter(places[..n_shown].iter().map(Place::name)).join(", ");
        if n_shown < places.len() {
            names += &format!(", and {} more; --dry-run names all", places.len() - n_shown);
        }
        let why = match places[0].reason {
            Omission::Ignored => "ignored; `!PATH` in .mesosignore ships it",
            Omission::Listed => "listed in .mesosignore",
            Omission::Results => "results of other jobs; --after ships them",
            Omission::Link => "only the link is shipped; `!/PATH` in .mesosignore ships what it leads to",
            Omission::Unreadable => "not readable",
        };
        eprintln!("left out ({why}): {names}");
    }
}

/// On a terminal, asks about the ignored files and the links of a project that has no `.mesosignore`, and writes the answers to that
/// file. Returns whether it has.
pub(super) fn ask_once(root: &Path, omitted: &[(PathBuf, Omission)]) -> anyhow::Result<bool> {
    let file = root.join(MESOSIGNORE);
    let mut places = places(omitted);
    places.retain(|place| matches!(place.reason, Omission::Ignored | Omission::Link));
    let has_terminal = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
    if places.is_empty() || !has_terminal || file.symlink_metadata().is_ok() {
        return Ok(false);
    }
    eprintln!(
        "Jobs run in a copy of this directory, which your teammates can read. Your answers go to {MESOSIGNORE}."
    );
    let mut text =
        "# What `mesos submit` ships although Git ignores it (`!PATH`), or leaves out (`PATH`).\n".to_owned();
    // Last, because a rule for the files beside them matches them too.
    let mut declined = String::new();
    for place in places {
        let question = match place.reason {
            Omission::Link => {
                format!("{} leads out of this directory. Ship what it leads to? [y/N] ", place.name())
            }
            _ => format!("Git ignores {}. Ship it? [y/N] ", place.name()),
        };
        let rules = place.rules().into_iter();
        match (&*prompt::line(&question)?, &place.paths[..]) {
            ("y" | "yes", _) => text.extend(rules.map(|rule| format!("{rule}\n"))),
            (_, [path]) if place.reason == Omission::Ignored => {
                declined += &format!("/{}\n", escape_path(path))
            }
            _ => text.extend(rules.map(|rule| format!("# {rule}\n"))),
        }
    }
    std::fs::write(&file, text + &declined).with_context(|| format!("cannot write {}", file.display()))?;
    Ok(true)
}
