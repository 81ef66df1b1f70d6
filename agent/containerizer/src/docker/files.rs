//! The files that a task names and that its shim opens as root. All functions block.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use serde_json::{Value, json};

use super::RunError;
use super::parameters::{ClientOptions, push};

const BYTES_MAX: u64 = 1 << 20;

/// Reads a regular file. A relative path is in the sandbox, and no symlink leads out of it.
pub(super) fn read(sandbox: &Path, path: &str) -> io::Result<String> {
    let resolve = if path.starts_with('/') { ResolveFlags::NO_MAGICLINKS } else { ResolveFlags::BENEATH };
    // Opening a FIFO would block.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let file = File::from(openat2(File::open(sandbox)?, path, flags, Mode::empty(), resolve)?);
    if !file.metadata().is_ok_and(|it| it.is_file() && it.len() <= BYTES_MAX) {
        return Err(io::Error::other("expected a regular file of at most 1 MiB"));
    }
    io::read_to_string(file.take(BYTES_MAX))
}

fn unusable(option: &'static str, path: &str) -> impl FnOnce(io::Error) -> RunError {
    let path = path.to_owned();
    move |source| RunError::File { option, path, source }
}

/// Adds the files of `env-file`, `label-file` and `security-opt` to a create request. As with the Docker CLI, they
/// override no other variable or label.
pub(super) fn include(body: &mut Value, options: &ClientOptions, sandbox: &Path) -> Result<(), RunError> {
    // The last line for a name wins.
    let pairs = |option, paths: &[String]| -> Result<BTreeMap<String, Option<String>>, RunError> {
        let mut all = BTreeMap::new();
        for path in paths {
            let text = read(sandbox, path).map_err(unusable(option, path))?;
            let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim_start);
            for line in lines.filter(|it| !it.is_empty() && !it.starts_with('#')) {
                let (name, value) = line.split_once('=').unzip();
                all.insert(name.unwrap_or(line).to_owned(), value.map(str::to_owned));
            }
        }
        Ok(all)
    };
    let mut variables = pairs("env-file", &options.env_files)?;
    for set in body["Env"].as_array().into_iter().flatten().filter_map(|it| it.as_str()?.split('=').next()) {
        variables.remove(set);
    }
    // A name without a value is not taken from the shim's environment, which has the agent's credentials.
    for (name, value) in variables.into_iter().filter_map(|(name, value)| Some((name, value?))) {
        push(&mut body["Env"], json!(format!("{name}={value}")));
    }
    for (name, value) in pairs("label-file", &options.label_files)? {
        if body["Labels"].get(&name).is_none() {
            body["Labels"][name] = json!(value.unwrap_or_default());
        }
    }
    if let Some(path) = &options.seccomp_file {
        let profile = read(sandbox, path).map_err(unusable("security-opt", path))?;
        push(&mut body["HostConfig"]["SecurityOpt"], json!(format!("seccomp={profile}")));
    }
    Ok(())
}

/// Writes the `cidfile`, which must not exist yet.
pub(super) fn write_id(sandbox: &Path, path: &str, id: &str) -> Result<(), RunError> {
    let write = || {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = openat2(File::open(sandbox)?, path, flags, Mode::from(0o644), ResolveFlags::BENEATH)?;
        File::from(file).write_all(id.as_bytes())
    };
    write().map_err(unusable("cidfile", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_override_nothing_and_stay_in_the_sandbox() {
        let [sandbox, host] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        std::fs::write(sandbox.path().join("own"), "# comment\nA=file\n B=1\nB=2\nPATH\n").unwrap();
        std::fs::write(host.path().join("secret"), "C=3").unwrap();
        std::os::unix::fs::symlink(host.path(), sandbox.path().join("link")).unwrap();
        let mut body = json!({ "Env": ["A=task"], "Labels": { "A": "agent" } });
        let mut options = ClientOptions::default();
        (options.env_files, options.label_files) = (vec!["own".into()], vec!["own".into()]);
        include(&mut body, &options, sandbox.path()).unwrap();
        assert_eq!(
            body,
            json!({ "Env": ["A=task", "B=2"], "Labels": { "A": "agent", "B": "2", "PATH": "" } })
        );
        assert!(read(sandbox.path(), "link/secret").is_err());
        assert!(write_id(sandbox.path(), "link/id", "c").is_err());
        assert!(write_id(sandbox.path(), "own", "c").is_err());
    }
}
