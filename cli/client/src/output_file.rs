//! Files that commands write for the user. A command that fails or is interrupted must not destroy an existing file.

use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
#[cfg(target_os = "linux")]
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use anyhow::Context;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, AtFlags};
use nix::unistd::linkat;
use tempfile::TempPath;

use crate::error::CommandError;

/// The directory that `/dev/fd`, `/dev/stdout` and `/dev/stderr` point into.
const DESCRIPTORS: &str = "/proc/self/fd";
/// The kernel's limit. See path_resolution(7).
const SYMLINKS_MAX: usize = 40;

/// A file that gets its name only in [`commit`](Self::commit).
pub struct OutputFile {
    file: File,
    target: PathBuf,
    staging: Staging,
    n_written: u64,
}

/// Where the contents are until the commit.
enum Staging {
    /// In the target: a device, a FIFO or an open file descriptor, which cannot be replaced.
    Direct,
    /// In an `O_TMPFILE` file, so that even a fatal signal leaves nothing behind. See open(2).
    Unnamed,
    /// In `mesos-XXXXXX.part`, which is removed on drop. For filesystems without `O_TMPFILE`.
    Named(TempPath),
}

/// What a path refers to after following symlinks.
enum Destination {
    /// An open file descriptor of this process.
    Descriptor(RawFd),
    /// An absolute path, which need not exist.
    Path(PathBuf),
}

/// Follows symlinks one at a time, because `canonicalize` fails on a dangling symlink and resolves `/dev/stdout` to the
/// redirected file.
fn resolve(path: &Path) -> io::Result<Destination> {
    let descriptors = Path::new(DESCRIPTORS).canonicalize().ok();
    let mut path = std::path::absolute(path)?;
    for _ in 0..SYMLINKS_MAX {
        let Ok(link) = path.read_link() else { return Ok(Destination::Path(path)) };
        let directory = directory_of(&path).canonicalize()?;
        if descriptors.as_ref() == Some(&directory)
            && let Some(fd) = path.file_name().and_then(|name| name.to_str()?.parse::<RawFd>().ok())
        {
            return Ok(Destination::Descriptor(fd));
        }
        path = directory.join(link);
    }
    Err(Errno::ELOOP.into())
}

/// Returns whether `path` names an open file descriptor, as `/dev/stdout` does. Writing to it replaces nothing.
pub fn is_descriptor(path: &Path) -> bool {
    matches!(resolve(path), Ok(Destination::Descriptor(_)))
}

/// Returns whether `path` names this process's stdout, as `/dev/stdout` does.
pub(crate) fn is_stdout(path: &Path) -> bool {
    matches!(resolve(path), Ok(Destination::Descriptor(1)))
}

fn directory_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn descriptor_path(file: &File) -> PathBuf {
    Path::new(DESCRIPTORS).join(file.as_raw_fd().to_string())
}

/// Creates the file that will replace `target`, on the same filesystem.
fn stage(target: &Path, mode: u32) -> io::Result<(File, Staging)> {
    let directory = directory_of(target);
    #[cfg(target_os = "linux")]
    let unnamed = File::options().write(true).mode(mode).custom_flags(nix::libc::O_TMPFILE).open(directory);
    #[cfg(not(target_os = "linux"))]
    let unnamed: io::Result<File> = Err(io::ErrorKind::Unsupported.into());
    // The commit needs /proc to link the file.
    if let Some(file) = unnamed.ok().filter(|file| descriptor_path(file).exists()) {
        return Ok((file, Staging::Unnamed));
    }
    let (file, temporary) = tempfile::Builder::new()
        .prefix("mesos-")
        .suffix(".part")
        .permissions(Permissions::from_mode(mode))
        .tempfile_in(directory)?
        .into_parts();
    Ok((file, Staging::Named(temporary)))
}

/// Links an `O_TMPFILE` file under a temporary name, because linkat(2) cannot replace `target`.
fn link_next_to(file: &File, target: &Path) -> io::Result<TempPath> {
    let source = descriptor_path(file);
    let linked =
        tempfile::Builder::new().prefix("mesos-").suffix(".part").make_in(directory_of(target), |name| {
            linkat(AT_FDCWD, source.as_path(), AT_FDCWD, name, AtFlags::AT_SYMLINK_FOLLOW)
                .map_err(io::Error::from)
        })?;
    Ok(linked.into_temp_path())
}

impl OutputFile {
    /// A new file gets `mode`, less the umask. A replaced file keeps its owner, and the bits of its mode that are executable
    /// or in `mode`.
    pub fn create(path: &Path, mode: u32) -> anyhow::Result<OutputFile> {
        OutputFile::open(path, mode).with_context(|| format!("could not write `{}`", path.display()))
    }

    fn open(path: &Path, mode: u32) -> io::Result<OutputFile> {
        let direct =
            |file| OutputFile { file, target: path.to_owned(), staging: Staging::Direct, n_written: 0 };
        // Replace the target of a symlink, not the symlink.
        let target = match resolve(path)? {
            Destination::Path(target) => target,
            Destination::Descriptor(fd) => {
                // SAFETY: `resolve` has just found the descriptor open, and it is borrowed only for dup(2).
                let descriptor = unsafe { BorrowedFd::borrow_raw(fd) };
                // Unlike a reopened file, a duplicate shares the offset and `O_APPEND` with the shell's redirection.
                return Ok(direct(File::from(descriptor.try_clone_to_owned()?)));
            }
        };
        let existing = std::fs::metadata(path).ok();
        if let Some(existing) = &existing {
            // Also checks the permission, because a rename would replace a read-only file.
            let file = File::options().write(true).open(path)?;
            if !existing.is_file() {
                return Ok(direct(file));
            }
        }
        let mode = existing.as_ref().map_or(mode, |it| it.mode() & (mode | 0o111));
        let (file, staging) = stage(&target, mode)?;
        if let Some(existing) = existing {
            // Only root may keep another user's ownership.
            let _ = fchown(&file, Some(existing.uid()), Some(existing.gid()));
            // The umask has applied to the temporary file.
            file.set_permissions(Permissions::from_mode(mode))?;
        }
        Ok(OutputFile { file, target, staging, n_written: 0 })
    }

    /// Returns the number of bytes written.
    pub(crate) fn size(&self) -> u64 {
        self.n_written
    }

    /// Renames the file to its final name. It is fsynced first if it replaces another file.
    pub fn commit(self) -> anyhow::Result<()> {
        let OutputFile { file, target, staging, .. } = self;
        let named = match staging {
            Staging::Direct => return Ok(()),
            Staging::Unnamed => None,
            Staging::Named(temporary) => Some(temporary),
        };
        let synced = if target.exists() { file.sync_all() } else { Ok(()) };
        let temporary = synced.and_then(|()| named.map_or_else(|| link_next_to(&file, &target), Ok));
        let renamed = temporary.and_then(|temporary| temporary.persist(&target).map_err(io::Error::from));
        renamed.with_context(|| format!("could not write `{}`", target.display()))
    }
}

impl Write for OutputFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let n = self.file.write(bytes)?;
        self.n_written += n as u64;
        Ok(n)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Like [`write()`], and fsyncs the file and its directory. See [`OutputFile::create`] for `mode`.
pub fn write_durably(path: &Path, mode: u32, contents: impl AsRef<[u8]>) -> anyhow::Result<()> {
    let failed = || format!("could not write `{}`", path.display());
    let mut out = OutputFile::create(path, mode)?;
    out.write_all(contents.as_ref()).and_then(|()| out.file.sync_all()).with_context(failed)?;
    let directory = File::open(directory_of(&out.target)).with_context(failed)?;
    out.commit()?;
    directory.sync_all().with_context(failed)
}

/// Creates or atomically replaces a file.
pub fn write(path: &Path, contents: impl AsRef<[u8]>) -> anyhow::Result<()> {
    let mut file = OutputFile::create(path, 0o666)?;
    file.write_all(contents.as_ref()).with_context(|| format!("could not write `{}`", path.display()))?;
    file.commit()
}

/// Parses the value of `--plot`, so that a mistake is reported before the computation.
pub fn svg_path(text: &str) -> Result<PathBuf, CommandError> {
    let path = PathBuf::from(text);
    if path.extension().is_some_and(|it| !it.eq_ignore_ascii_case("svg")) {
        let svg = path.with_extension("svg");
        return Err(CommandError::Usage(format!(
            "plots are written as SVG; name the file `{}`",
            svg.display()
        )));
    }
    match path.parent().filter(|it| !it.as_os_str().is_empty() && !it.is_dir()) {
        Some(missing) => Err(CommandError::Usage(format!("there is no directory `{}`", missing.display()))),
        None => Ok(path),
    }
}

/// Fails if `output` is one of the command's input files, under any name.
pub fn check_not_input<'a>(
    output: &Path,
    inputs: impl IntoIterator<Item = &'a PathBuf>,
) -> Result<(), CommandError> {
    let inode =
        |path: &Path| std::fs::metadata(path).ok().filter(|it| it.is_file()).map(|it| (it.dev(), it.ino()));
    let Some(written) = inode(output) else { return Ok(()) };
    match inputs.into_iter().find(|input| inode(input) == Some(written)) {
        Some(input) => Err(CommandError::Usage(format!(
            "writing `{}` would overwrite the input `{}`; choose another output file",
            output.display(),
            input.display()
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plot_needs_the_name_of_an_svg_file() {
        let is_accepted = ["a.svg", "/dev/stdout", "a.png", "/nowhere/a.svg"].map(|it| svg_path(it).is_ok());
        assert_eq!(is_accepted, [true, true, false, false]);
    }

    #[test]
    fn a_file_that_is_not_committed_changes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let old = directory.path().join("old");
        std::fs::write(&old, "original").unwrap();
        for path in [&old, &directory.path().join("new")] {
            OutputFile::create(path, 0o666).unwrap().write_all(b"part").unwrap();
        }
        assert_eq!(std::fs::read_to_string(&old).unwrap(), "original");
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_replaced_file_keeps_its_mode_and_its_symlinks() {
        let directory = tempfile::tempdir().unwrap();
        let (file, link) = (directory.path().join("file"), directory.path().join("link"));
        std::fs::write(&file, "old").unwrap();
        std::fs::set_permissions(&file, Permissions::from_mode(0o770)).unwrap();
        std::os::unix::fs::symlink("file", &link).unwrap();
        write(&link, "new").unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "new");
        assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o770);
        assert!(link.is_symlink());
    }

    #[test]
    fn an_input_is_recognized_under_another_name() {
        let directory = tempfile::tempdir().unwrap();
        let [input, link, other] = ["input", "link", "other"].map(|name| directory.path().join(name));
        std::fs::write(&input, "").unwrap();
        std::fs::hard_link(&input, &link).unwrap();
        assert!(matches!(check_not_input(&link, [&input]), Err(CommandError::Usage(_))));
        check_not_input(&other, [&input]).unwrap();
    }

    #[test]
    fn a_descriptor_is_written_at_its_offset() {
        let directory = tempfile::tempdir().unwrap();
        let (path, link) = (directory.path().join("file"), directory.path().join("link"));
        let mut file = File::create(&path).unwrap();
        std::os::unix::fs::symlink(format!("/dev/fd/{}", file.as_raw_fd()), &link).unwrap();
        file.write_all(b"pre ").unwrap();
        write(&link, "new").unwrap();
        file.write_all(b" post").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "pre new post");
    }

    #[test]
    fn a_dangling_symlink_is_written_through() {
        let directory = tempfile::tempdir().unwrap();
        let link = directory.path().join("link");
        std::os::unix::fs::symlink("file", &link).unwrap();
        write(&link, "new").unwrap();
        assert_eq!(std::fs::read_to_string(directory.path().join("file")).unwrap(), "new");
    }

    #[test]
    fn a_file_has_no_name_before_the_commit() {
        let directory = tempfile::tempdir().unwrap();
        let n_files = || std::fs::read_dir(directory.path()).unwrap().count();
        let has_tmpfile =
            File::options().write(true).custom_flags(nix::libc::O_TMPFILE).open(directory.path()).is_ok();
        let file = OutputFile::create(&directory.path().join("new"), 0o666).unwrap();
        assert_eq!(n_files(), usize::from(!has_tmpfile));
        file.commit().unwrap();
        assert!(directory.path().join("new").exists());
        assert_eq!(n_files(), 1);
    }
}
