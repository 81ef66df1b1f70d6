//! Finds the files of the project in a directory, as `docker compose` does without `--file`.

use std::path::{Path, PathBuf};

use super::{Loader, Options};
use crate::budget::Budget;
use crate::diagnostic::{Error, Warnings};

const FILE_VARIABLE: &str = "COMPOSE_FILE";
const SEPARATOR_VARIABLE: &str = "COMPOSE_PATH_SEPARATOR";
/// The stems and the extensions of a Compose file's name, by precedence.
const NAMES: [(&str, &str); 4] =
    [("compose", "yaml"), ("compose", "yml"), ("docker-compose", "yml"), ("docker-compose", "yaml")];

impl Options {
    /// Returns the files in `COMPOSE_FILE`, or else the Compose file of `directory` and its override. There may be none.
    ///
    /// If the variable is set, the variables of the directory's `.env` join [`environment`](Self::environment), because the files
    /// may be in another directory.
    ///
    /// # Errors
    ///
    /// An environment file is unreadable or invalid.
    pub fn locate_files(&mut self, directory: &Path) -> Result<Vec<PathBuf>, Error> {
        // Loading the project gives the same warnings.
        let (warnings, budget) = (Warnings::default(), Budget::default());
        let variables =
            Loader::new(directory.to_owned(), &self.environment, &self.env_files, &warnings, &budget)?
                .variables;
        let value_of = |name| variables.get(name).map(String::as_str).filter(|value| !value.is_empty());
        let Some(list) = value_of(FILE_VARIABLE) else { return Ok(standard_files(directory)) };
        let separator = value_of(SEPARATOR_VARIABLE).unwrap_or(":");
        let files = list.split(separator).map(|file| directory.join(file)).collect();
        self.environment.clone_from(&variables);
        Ok(files)
    }
}

fn standard_files(directory: &Path) -> Vec<PathBuf> {
    let find = |suffix: &str| {
        let mut paths =
            NAMES.iter().map(|(stem, extension)| directory.join(format!("{stem}{suffix}.{extension}")));
        paths.find(|path| path.is_file())
    };
    ["", ".override"].into_iter().map_while(find).collect()
}
