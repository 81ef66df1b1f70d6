//! Files that an operator has put into a directory, and that tasks name: profiles and secrets.

use std::fs::File;
use std::io::Read;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat, openat2};

/// Larger files are refused.
const BYTES_MAX: u64 = 1 << 20;

/// Reads a file below `directory`. `names` are those on the way to it. A link does not lead out of the directory.
pub(super) fn read(directory: &Path, names: &[&str]) -> Result<Vec<u8>, String> {
    let is_name = |name: &&str| {
        let mut parts = Path::new(name).components();
        matches!((parts.next(), parts.next()), (Some(Component::Normal(part)), None) if part == *name)
    };
    if let Some(wrong) = names.iter().find(|name| !is_name(name)) {
        return Err(format!("`{}` is not the name of a file", libprocess::quoted(wrong)));
    }
    let path: PathBuf = names.iter().collect();
    let failed = |why: String| format!("cannot read `{}`: {why}", directory.join(&path).display());
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let opened = openat(CWD, directory, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
        .and_then(|directory| openat2(directory, &path, flags, Mode::empty(), ResolveFlags::BENEATH));
    let file = File::from(opened.map_err(|error| failed(error.to_string()))?);
    if !file.metadata().is_ok_and(|it| it.is_file()) {
        return Err(failed("it is not a file".to_owned()));
    }
    let mut content = Vec::new();
    file.take(BYTES_MAX + 1).read_to_end(&mut content).map_err(|error| failed(error.to_string()))?;
    if content.len() as u64 > BYTES_MAX {
        return Err(failed(format!("it is larger than {BYTES_MAX} bytes")));
    }
    Ok(content)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn names_and_links_do_not_lead_out_of_the_directory() {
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
