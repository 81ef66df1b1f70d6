//! A daemon's flags as environment variables, in the `EnvironmentFile=` format of systemd.exec(5).

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;

use anyhow::{Context, ensure};

use crate::output_file::write_durably;

/// Environment variables by name.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Settings(pub(super) BTreeMap<String, String>);

pub(super) fn variable(flag: &str) -> String {
    format!("MESOS_{}", flag.to_ascii_uppercase())
}

impl Settings {
    pub(super) fn set(&mut self, flag: &str, value: impl Display) {
        self.0.insert(variable(flag), value.to_string());
    }

    pub(super) fn get(&self, flag: &str) -> Option<&str> {
        self.0.get(&variable(flag)).map(String::as_str)
    }

    /// Reads one assignment per line. A missing file has no settings.
    pub(super) fn read(file: &Path) -> anyhow::Result<Settings> {
        let text = match std::fs::read_to_string(file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            text => text.with_context(|| format!("could not read `{}`", file.display()))?,
        };
        let mut settings = Settings::default();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with(['#', ';']) {
                continue;
            }
            let (name, value) = line
                .split_once('=')
                .with_context(|| format!("{}:{number}: expected NAME=VALUE", file.display()))?;
            let value = value.trim();
            let unquoted =
                ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
            settings.0.insert(name.trim().to_owned(), unquoted.unwrap_or(value).to_owned());
        }
        Ok(settings)
    }

    pub(super) fn write(&self, file: &Path, comment: &str) -> anyhow::Result<()> {
        let mut text = format!("# {comment}\n");
        for (name, value) in &self.0 {
            ensure!(
                !value.contains(['\n', '\'']),
                "{name} must not contain a newline or a single quote; pass the value as file:///PATH"
            );
            text += &format!("{name}='{value}'\n");
        }
        write_durably(file, 0o600, text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_round_trip_and_a_value_cannot_add_a_line() {
        let (file, mut settings) = (tempfile::NamedTempFile::new().unwrap(), Settings::default());
        settings.set("acls", r#"{"a": "b=\\c"} "#);
        settings.write(file.path(), "A=comment").unwrap();
        assert_eq!(Settings::read(file.path()).unwrap(), settings);
        settings.set("cluster", "a\nMESOS_KEYS=");
        assert!(settings.write(file.path(), "").is_err());
    }
}
