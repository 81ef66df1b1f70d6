//! Copies files and directories from a sandbox.

use std::collections::BTreeSet;
use std::fs::DirBuilder;
use std::io::{BufRead, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use anyhow::{Context, anyhow, ensure};
use mesos_api::file_tree::{CONTENT_BYTES_MAX, Content, Entry};

use crate::change::confirm;
use crate::error::CommandError;
use crate::output_file::{OutputFile, is_descriptor};
use crate::task_io::sandbox::Sandbox;

/// Longer than any entry's line in a [`mesos_api::file_tree`].
const LINE_BYTES_MAX: u64 = 64 << 10;

/// Copies a file, or a directory recursively, to `to`. Asks before it replaces a file, unless `overwrites`.
///
/// Returns how many entries it has skipped, each with a line on stderr, or `None` if `path` does not exist.
pub(crate) fn copy(
    sandbox: &Sandbox,
    path: &str,
    to: &Path,
    overwrites: bool,
) -> anyhow::Result<Option<usize>> {
    let mut copier = Copier { sandbox, overwrites, n_skipped: 0 };
    Ok(copier.copy(path, to, listed_permissions(sandbox, path)?)?.map(|()| copier.n_skipped))
}

/// Returns whether `name` is a single path component. A malicious agent could otherwise cause writes outside
/// the destination.
pub(crate) fn is_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && !name.contains('/')
}

/// Parses the permission bits of a mode in the format of ls(1), such as `-rwxr-x---`. Drops setuid, setgid and sticky.
fn permissions(mode: &str) -> Option<u32> {
    let letters = mode.as_bytes().get(1..10)?;
    Some(letters.iter().fold(0u32, |bits, letter| (bits << 1) | u32::from(letter.is_ascii_lowercase())))
}

/// Looks up the permissions of `path` in the listing of its parent directory.
fn listed_permissions(sandbox: &Sandbox, path: &str) -> anyhow::Result<Option<u32>> {
    let path = path.trim_end_matches('/');
    let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
    let files = match sandbox.list(parent) {
        // The file may be readable although its directory is not.
        Err(error) if affects_one_entry(&error) => None,
        files => files?,
    };
    let file = files.unwrap_or_default().into_iter().find(|file| file.path.rsplit('/').next() == Some(name));
    Ok(file.and_then(|file| permissions(&file.mode)))
}

/// The state of a recursive copy.
struct Copier<'a> {
    sandbox: &'a Sandbox,
    /// Whether to replace files without a prompt.
    overwrites: bool,
    n_skipped: usize,
}

impl Copier<'_> {
    /// Copies a file, or a directory recursively. Returns `None` if `path` does not exist.
    fn copy(&mut self, path: &str, to: &Path, mode: Option<u32>) -> anyhow::Result<Option<()>> {
        let sandbox = self.sandbox;
        // Listing a regular file yields no entries.
        let files = sandbox.list(path)?;
        let is_file = || match sandbox.read(path, 0) {
            // It is a directory.
            Err(error) if is_refused(&error) => Ok(false),
            read => read.map(|read| read.is_some()),
        };
        if files.as_ref().is_none_or(Vec::is_empty) && is_file()? {
            let mut file = self.create_file(to, mode)?;
            return copy_file(sandbox, path, &mut file)?.map(|()| file.commit()).transpose();
        }
        let Some(files) = files else { return Ok(None) };
        create_directory(to, mode)?;
        if let Some(tree) = sandbox.open_tree(path)? {
            return self.copy_tree(tree, path, to).map(Some);
        }
        let mut names = BTreeSet::new();
        for file in &files {
            let name = file.path.rsplit('/').next().unwrap_or_default();
            ensure!(is_name(name), "the agent lists a file with the name `{name}`");
            let entry = format!("{}/{name}", path.trim_end_matches('/'));
            // The agent replaces invalid UTF-8 in a name, so the name is not found, or collides with another name.
            let copied = if names.insert(name) {
                self.copy_entry(&entry, &to.join(name), &file.mode)
            } else {
                Ok(None)
            };
            self.note(&entry, copied)?;
        }
        Ok(Some(()))
    }

    fn copy_tree(&mut self, mut tree: impl BufRead, path: &str, to: &Path) -> anyhow::Result<()> {
        let mut seen = BTreeSet::new();
        // The stream must not wait for these, or the agent would give up on it.
        let mut omitted = Vec::new();
        let source = |entry: &Entry| format!("{}/{}", path.trim_end_matches('/'), entry.path);
        // An unreadable file is skipped, but a broken stream fails the whole copy.
        let lost =
            |error| CommandError::OutputIncomplete(format!("could not copy all of `{path}`: {error:#}"));
        while let Some((entry, bytes)) = read_entry(&mut tree).map_err(lost)? {
            let (target, mode) = (to.join(&entry.path), permissions(&entry.mode));
            let copied = match entry.content {
                _ if !seen.insert(entry.path.clone()) => Ok(None),
                Content::Entries => create_directory(&target, mode).map(Some),
                Content::Bytes(_) => self.write_file(&target, mode, &bytes).map(Some),
                Content::Omitted => {
                    omitted.push(entry);
                    continue;
                }
            };
            self.note(&source(&entry), copied)?;
        }
        for entry in omitted {
            let copied = self.copy_entry(&source(&entry), &to.join(&entry.path), &entry.mode);
            self.note(&source(&entry), copied)?;
        }
        Ok(())
    }

    fn copy_entry(&mut self, path: &str, to: &Path, mode: &str) -> anyhow::Result<Option<()>> {
        match mode.chars().next() {
            Some('-' | 'd') => self.copy(path, to, permissions(mode)),
            // For other symlinks, the listing shows the target's mode.
            Some('l') => Err(anyhow!("it is a dangling or cyclic symlink, or leads out of the sandbox")),
            _ => Err(anyhow!("it is a FIFO, a socket or a device")),
        }
    }

    /// Reports an entry that was not copied. Fails if the others cannot be copied either.
    fn note(&mut self, path: &str, copied: anyhow::Result<Option<()>>) -> anyhow::Result<()> {
        let reason = match copied {
            Ok(Some(())) => return Ok(()),
            Ok(None) if path.contains(char::REPLACEMENT_CHARACTER) => {
                "its name is not UTF-8; copy it with `mesos exec TASK -- tar c DIRECTORY`".to_owned()
            }
            Ok(None) => "it no longer exists".to_owned(),
            Err(error) if affects_one_entry(&error) => format!("{error:#}"),
            Err(error) => return Err(error),
        };
        eprintln!("mesos: skipped `{}`: {reason}", path.trim_start_matches('/'));
        self.n_skipped += 1;
        Ok(())
    }

    fn write_file(&self, to: &Path, mode: Option<u32>, bytes: &[u8]) -> anyhow::Result<()> {
        let mut file = self.create_file(to, mode)?;
        file.write_all(bytes).with_context(|| format!("could not write `{}`", to.display()))?;
        file.commit()
    }

    fn create_file(&self, to: &Path, mode: Option<u32>) -> anyhow::Result<OutputFile> {
        let has_contents = std::fs::metadata(to).is_ok_and(|file| file.is_file() && file.len() > 0);
        if !self.overwrites && has_contents && !is_descriptor(to) {
            confirm("", &format!("`{}` will be overwritten", to.display()))
                .map_err(|error| CommandError::Conflict(error.to_string()))?;
        }
        // As with cp(1), an existing file keeps its permissions.
        let mode = if to.exists() { None } else { mode };
        OutputFile::create(to, mode.unwrap_or(0o666))
    }
}

fn create_directory(path: &Path, mode: Option<u32>) -> anyhow::Result<()> {
    // The owner needs access to fill the directory.
    let created = DirBuilder::new().recursive(true).mode(mode.unwrap_or(0o777) | 0o700).create(path);
    created.with_context(|| format!("could not create `{}`", path.display()))
}

/// Returns the next entry of a tree with its content, or `None` at the end.
fn read_entry(tree: &mut impl BufRead) -> anyhow::Result<Option<(Entry, Vec<u8>)>> {
    let mut line = Vec::new();
    if tree.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? == 0 {
        return Ok(None);
    }
    let entry: Entry = serde_json::from_slice(&line)?;
    ensure!(entry.path.split('/').all(is_name), "the agent lists a file with the name `{}`", entry.path);
    let mut bytes = Vec::new();
    if let Content::Bytes(length) = entry.content {
        ensure!(length <= CONTENT_BYTES_MAX, "the agent sends too much of `{}`", entry.path);
        bytes.resize(length as usize, 0);
        tree.read_exact(&mut bytes)?;
    }
    Ok(Some((entry, bytes)))
}

/// Returns whether the other entries of a directory can still be copied after `error`. They cannot if the agent is
/// unreachable or the user has declined a prompt.
fn affects_one_entry(error: &anyhow::Error) -> bool {
    match error.downcast_ref::<mesos_client::Error>() {
        // The agent responds with 500 if it cannot read a file.
        Some(error) => matches!(error, mesos_client::Error::Api { status: 500, .. }),
        None => is_refused(error) || !error.is::<CommandError>(),
    }
}

/// Returns whether the agent refused a read because the path is a directory or leaves the sandbox.
fn is_refused(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(CommandError::Usage(_)))
}

/// Returns `None` if the file does not exist.
pub(crate) fn copy_file(sandbox: &Sandbox, path: &str, to: &mut impl Write) -> anyhow::Result<Option<()>> {
    // Get the size first, to detect a truncated download.
    let Some((size, _)) = sandbox.read(path, u64::MAX >> 1)? else { return Ok(None) };
    let Some(file) = sandbox.open(path)? else { return Ok(None) };
    // The file may grow during the copy.
    let mut file = file.take(size);
    if let Err(error) = std::io::copy(&mut file, to).and_then(|_| to.flush())
        && error.kind() != std::io::ErrorKind::UnexpectedEof
    {
        return Err(error).with_context(|| format!("could not copy `{path}`"));
    }
    let copied = size - file.limit();
    ensure!(copied == size, "lost the connection after {copied} of the {size} bytes of `{path}`");
    Ok(Some(()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tree_leads_nowhere_else_and_is_not_cut_short() {
        let read = |path: &str, content: &str| {
            let text =
                format!("{{\"path\":\"{path}\",\"mode\":\"\",\"content\":{{\"bytes\":2}}}}\n{content}");
            read_entry(&mut text.as_bytes()).map(|entry| entry.unwrap().1).ok()
        };
        assert_eq!(read("a/b", "xyz"), Some(b"xy".to_vec()));
        assert_eq!([read("a/b", "x"), read("../b", "xy"), read("/b", "xy")], [None, None, None]);
    }

    #[test]
    fn permissions_are_parsed_without_special_bits() {
        let parsed = ["-rw-------", "drwxr-xr-x", "-rwsr-Sr-T", "-"].map(permissions);
        assert_eq!(parsed, [Some(0o600), Some(0o755), Some(0o744), None]);
    }
}
