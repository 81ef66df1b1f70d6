//! Child processes, open files, and the calls that only Linux has.

pub(crate) mod children;
pub(crate) mod linux;
pub mod open_files;
pub(crate) mod subprocess;
