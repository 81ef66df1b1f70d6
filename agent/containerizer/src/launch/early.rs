//! Access to a container's `stderr` file before its launch.

use std::fs::File;
use std::os::unix::fs::fchown;

use super::SandboxError;
use super::sandbox::{failed, make_sandbox, open_output_of, owner_of};
use crate::ContainerConfig;

/// Opens the container's `stderr` file, creating the sandbox if necessary.
pub(crate) fn open_stderr(config: &ContainerConfig) -> Result<File, SandboxError> {
    let owner = owner_of(config)?;
    make_sandbox(config, owner.as_ref())?;
    let file = open_output_of(config, "stderr").map_err(failed("`stderr`"))?;
    if let Some(owner) = owner {
        fchown(&file, Some(owner.uid.as_raw()), Some(owner.gid.as_raw())).map_err(failed("`stderr`"))?;
    }
    Ok(file)
}
