//! Lists and uploads the working directory.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::anyhow;
use indicatif::HumanBytes;
use mesos_batch_shipping::{Digests, Input, Outputs, PackCache, Remote, Selection, ShipError};

use super::omissions;
use super::pipeline::Pipeline;
use super::results::{INPUTS, sha256};
use super::shipments::progress;
use crate::output::{counted, outln};

const TOO_LARGE_ADVICE: &str = "list large files in .gitignore or .mesosignore, or pass --ship=never if the nodes share this \
    directory; --dry-run shows what is shipped";
/// A directory that is not shipped may be huge. With more entries, a sweep in it does not notice edits.
const UNSHIPPED_ENTRIES_MAX: usize = 100_000;

/// The files that a job in a copy gets.
pub(super) struct Snapshot {
    root: PathBuf,
    input: Input,
    cache: PackCache,
}

/// `results` is the job's own `NAME.results`.
pub(super) fn selection(root: &Path, results: &Path, outputs: &[String], pipeline: &Pipeline) -> Selection {
    let whole = pipeline.shipped_results();
    let mut excluded = vec![results.to_owned()];
    excluded.extend(whole.iter().map(|results| results.join(INPUTS)));
    excluded.extend(cache_directory().and_then(|cache| Some(cache.strip_prefix(root).ok()?.to_owned())));
    Selection {
        outputs: Outputs::new([&pipeline.outputs, outputs].concat()),
        results: whole,
        outputs_in: pipeline.withheld_results(),
        excluded,
    }
}

/// See the XDG Base Directory Specification.
fn cache_directory() -> Option<PathBuf> {
    let base = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    Some(base.or_else(|| Some(std::env::home_dir()?.join(".cache")))?.join("mesos/snapshots"))
}

/// Identifies the files of a directory in which the tasks themselves run. Returns `None` if it cannot be listed, or is too large.
pub(super) fn digests_in_place(root: &Path, selection: &Selection) -> Option<Digests> {
    Input::scan(root, selection, u64::MAX, UNSHIPPED_ENTRIES_MAX).ok().map(|input| input.digests_by_time())
}

fn explain(root: &Path, error: ShipError) -> anyhow::Error {
    match error {
        ShipError::TooLarge { .. } => anyhow!("cannot ship {}: {error}; {TOO_LARGE_ADVICE}", root.display()),
        _ => anyhow!("cannot ship {}: {error}", root.display()),
    }
}

/// `mesos submit --dry-run`: prints the files that a copy would have. `limit` is the team's, in bytes.
pub(super) fn list(root: &Path, selection: &Selection, limit: u64) -> anyhow::Result<()> {
    let input = Input::scan(root, selection, u64::MAX, usize::MAX).map_err(|error| explain(root, error))?;
    for (path, size) in input.files() {
        outln!("{:>10}  {}", HumanBytes(size).to_string(), path.display().to_string().escape_debug());
    }
    omissions::report(&input.omitted, true);
    let files = counted(input.files().count() as f64, "file");
    eprintln!(
        "would ship {files} ({}); the team's limit is {}",
        HumanBytes(input.file_bytes()),
        HumanBytes(limit)
    );
    match input.files().max_by_key(|(_, size)| *size) {
        Some((path, _)) if input.archive_bytes() > limit => {
            Err(explain(root, ShipError::TooLarge { limit, path: path.to_owned() }))
        }
        _ => Ok(()),
    }
}

impl Snapshot {
    /// Lists the directory `root`, and may ask the user about it. `limit` is the team's, in bytes.
    #[expect(clippy::disallowed_methods, reason = "not an actor")]
    pub(super) fn take(root: &Path, selection: &Selection, limit: u64) -> anyhow::Result<Snapshot> {
        let name = format!("{:.32}", sha256(root.as_os_str().as_encoded_bytes()));
        let cache =
            PackCache::open(cache_directory().map(|directory| directory.join(name)), SystemTime::now());
        let scan = || Input::scan(root, selection, limit, usize::MAX).map_err(|error| explain(root, error));
        let mut input = scan()?;
        if omissions::ask_once(root, &input.omitted)? {
            input = scan()?;
        }
        Ok(Snapshot { root: root.to_owned(), input, cache })
    }

    pub(super) fn digests(&mut self) -> anyhow::Result<Digests> {
        self.input.digests(&mut self.cache).map_err(|error| explain(&self.root, error))
    }

    /// Returns the digests of what it has uploaded.
    pub(super) fn upload(&mut self, remote: Remote<'_>) -> anyhow::Result<Digests> {
        omissions::report(&self.input.omitted, false);
        self.check_search_path();
        let uploaded = self.input.upload(remote.with_progress(&progress("shipping")), &mut self.cache);
        let (digests, n_bytes_sent) = uploaded.map_err(|error| explain(&self.root, error))?;
        let size = self.input.file_bytes();
        eprintln!(
            "shipped {} ({}, of which {} had to be sent)",
            counted(digests.len() as f64, "file"),
            HumanBytes(size),
            HumanBytes(n_bytes_sent.min(size))
        );
        Ok(digests)
    }

    /// Without its virtualenv, for example, the job would run the node's `python`.
    fn check_search_path(&self) {
        for entry in std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()) {
            if let Ok(path) = entry.strip_prefix(&self.root)
                && entry.is_dir()
                && !self.input.paths().any(|shipped| shipped.starts_with(path))
            {
                eprintln!(
                    "warning: `{}` is in PATH, but is ignored and not shipped; see docs/shipping.md#what-is-shipped",
                    path.display()
                );
            }
        }
    }
}
