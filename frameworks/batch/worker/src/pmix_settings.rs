//! The variables that configure `libpmix` in the worker, and that its job must not inherit.

use std::sync::OnceLock;

/// Keep `libpmix` from probing the hardware and from creating shared memory, which would delay every step by 25 ms or more. See
/// "Environment Variables" in hwloc(7). The ranks probe the hardware themselves.
const SETTINGS: [(&str, &str); 4] = [
    ("HWLOC_COMPONENTS", "no_os,stop"),
    ("HWLOC_PLUGINS_PATH", "/nonexistent"),
    ("PMIX_MCA_gds", "hash"),
    // Without it, PMIx 4.2 crashes for a UID that has no entry in passwd(5), as a member's has not.
    ("HOME", "/nonexistent"),
];

/// The names of the [`SETTINGS`] that the job's container did not have.
static ADDED_SETTINGS: OnceLock<Vec<&str>> = OnceLock::new();

/// Adds the [`SETTINGS`] to the worker's environment.
///
/// # Safety
///
/// No other thread may exist.
pub(crate) unsafe fn configure_pmix() {
    let missing = Vec::from_iter(SETTINGS.into_iter().filter(|(name, _)| std::env::var_os(name).is_none()));
    for (name, value) in &missing {
        // SAFETY: nothing else reads the environment meanwhile.
        unsafe { std::env::set_var(name, value) };
    }
    ADDED_SETTINGS.get_or_init(|| missing.into_iter().map(|(name, _)| name).collect());
}

/// Returns whether a variable of the worker is only for `libpmix`, and not for the job.
pub(crate) fn is_pmix_setting(name: &str) -> bool {
    ADDED_SETTINGS.get().is_some_and(|names| names.contains(&name))
}
