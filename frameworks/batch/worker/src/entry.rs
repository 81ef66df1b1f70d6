//! The script by which `mesos exec` gets the directory and the variables of the job's command.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use mesos_batch_api::protocol::ENTRY_SCRIPT;

/// Removes its file when it is dropped, because the variables may include passwords.
pub(crate) struct EntryScript {
    path: PathBuf,
    file: File,
    /// The length of the part that all attempts have in common.
    common_bytes: u64,
}

impl EntryScript {
    /// A session has the worker's own variables anyway, so those are left out, and with them the job's secrets.
    pub(crate) fn create(
        sandbox: &Path,
        directory: &str,
        variables: &BTreeMap<String, String>,
    ) -> io::Result<EntryScript> {
        let path = sandbox.join(ENTRY_SCRIPT);
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        let is_own =
            |name: &str, value: &str| name != "PWD" && std::env::var(name).is_ok_and(|own| own == value);
        // A session has the terminal of its own client.
        let variables = variables.iter().filter(|(name, value)| !is_own(name, value) && *name != "TERM");
        let text = format!("cd {} || exit 125\n{}", quote(directory), exports(variables));
        file.write_all_at(text.as_bytes(), 0)?;
        Ok(EntryScript { path, file, common_bytes: text.len() as u64 })
    }

    /// Replaces the variables of the previous attempt.
    pub(crate) fn set_attempt(&self, variables: &BTreeMap<String, String>) -> io::Result<()> {
        let text = exports(variables.iter());
        self.file.write_all_at(text.as_bytes(), self.common_bytes)?;
        self.file.set_len(self.common_bytes + text.len() as u64)
    }
}

impl Drop for EntryScript {
    fn drop(&mut self) {
        // The agent deletes the sandbox in the end.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// `command` keeps a shell from exiting at a variable that it holds read-only, such as Bash's `UID`.
fn exports<'a>(variables: impl Iterator<Item = (&'a String, &'a String)>) -> String {
    let is_name = |name: &str| {
        name.starts_with(|c: char| !c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    let variables = variables.filter(|(name, _)| is_name(name));
    variables.map(|(name, value)| format!("command export {name}={} 2>/dev/null\n", quote(value))).collect()
}

fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
