//! Resolves secrets, which either carry their value or name a file in `--secret_dir`.

use std::path::PathBuf;

use mesos_api::v1::Secret;

use super::operator_files;
use super::operator_files::ReadFileError;

/// Resolves secrets. Holds `--secret_dir`.
#[derive(Debug, Clone, Default)]
pub struct Secrets(pub Option<PathBuf>);

/// A secret cannot be resolved. No variant holds its value, so the error is safe to log.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretError {
    #[error("it must have either a value or a reference")]
    Empty,
    #[error("it is a reference, and this agent has no --secret_dir: send its value")]
    NoSecretDirectory,
    #[error(transparent)]
    Read(#[from] ReadFileError),
    #[error("its value is not valid UTF-8")]
    NotUtf8,
}

impl Secrets {
    /// Returns the value of a secret. Blocks.
    pub(crate) fn resolve(&self, secret: &Secret) -> Result<Vec<u8>, SecretError> {
        match (&secret.value, &secret.reference) {
            (Some(value), _) => Ok(value.data.clone()),
            (None, Some(reference)) => {
                let directory = self.0.as_deref().ok_or(SecretError::NoSecretDirectory)?;
                // A name may be a path, as in Marathon's secrets.
                let names = std::iter::once(&reference.name).chain(&reference.key);
                let names: Vec<&str> = names.flat_map(|name| name.split('/')).collect();
                Ok(operator_files::read(directory, &names)?)
            }
            (None, None) => Err(SecretError::Empty),
        }
    }
}
