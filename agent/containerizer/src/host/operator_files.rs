//! Reads operator-provided files that tasks refer to by name: seccomp profiles and secrets.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat, openat2};

/// The maximum file size.
const BYTES_MAX: u64 = 1 << 20;

/// A seccomp profile or a secret cannot be read from the operator's directory.
#[derive(Debug, thiserror::Error)]
pub enum ReadFileError {
    /// This name is not a single, normal path component.
    #[error("`{}` is not the name of a file", libprocess::quoted(.0))]
    InvalidName(String),
    /// Opening or reading this path failed, or a symbolic link in it leaves the directory.
    #[error("cannot read `{0}`")]
    Io(PathBuf, #[source] io::Error),
    /// This path is not a regular file.
    #[error("cannot read `{0}`: it is not a file")]
    NotRegular(PathBuf),
    /// This file exceeds 1 MiB.
    #[error("cannot read `{0}`: it is larger than {BYTES_MAX} bytes")]
    TooLarge(PathBuf),
}

/// Reads the file under `directory` whose path components are `names`. Symlinks cannot escape the directory.
pub(crate) fn read(directory: &Path, names: &[&str]) -> Result<Vec<u8>, ReadFileError> {
    let is_name = |name: &&str| {
        let mut parts = Path::new(name).components();
        matches!((parts.next(), parts.next()), (Some(Component::Normal(part)), None) if part == *name)
    };
    if let Some(wrong) = names.iter().find(|name| !is_name(name)) {
        return Err(ReadFileError::InvalidName((*wrong).to_owned()));
    }
    let path: PathBuf = names.iter().collect();
    let failed = |source: io::Error| ReadFileError::Io(directory.join(&path), source);
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let opened = openat(CWD, directory, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
        .and_then(|directory| openat2(directory, &path, flags, Mode::empty(), ResolveFlags::BENEATH));
    let file = File::from(opened.map_err(|error| failed(error.into()))?);
    if !file.metadata().is_ok_and(|it| it.is_file()) {
        return Err(ReadFileError::NotRegular(directory.join(&path)));
    }
    let mut content = Vec::new();
    file.take(BYTES_MAX + 1).read_to_end(&mut content).map_err(failed)?;
    if content.len() as u64 > BYTES_MAX {
        return Err(ReadFileError::TooLarge(directory.join(&path)));
    }
    Ok(content)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn names_and_symlinks_cannot_escape_the_directory() {
        let top = tempfile::tempdir().unwrap();
        let secrets = top.path().join("secrets");
        fs::create_dir_all(secrets.join("db")).unwrap();
        fs::write(top.path().join("outside"), "no").unwrap();
        fs::write(secrets.join("db/password"), "yes").unwrap();
        symlink("db/password", secrets.join("inner")).unwrap();
        symlink("../outside", secrets.join("outer")).unwrap();
        symlink("/etc/passwd", secrets.join("absolute")).unwrap();
        fs::write(secrets.join("large"), vec![0; 1 + BYTES_MAX as usize]).unwrap();
        assert_eq!(read(&secrets, &["db", "password"]).unwrap(), b"yes");
        assert_eq!(read(&secrets, &["inner"]).unwrap(), b"yes");
        for wrong in [
            "outer",
            "absolute",
            "../outside",
            "..",
            ".",
            "",
            "/etc/passwd",
            "db/password",
            "db",
            "large",
            "none",
        ] {
            assert!(read(&secrets, &[wrong]).is_err(), "{wrong}");
        }
    }
}
