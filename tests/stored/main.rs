//! What a release has stored keeps opening, whole, in every later release.
//!
//! Each folder such as `1.0.0` is the fixture of a release, and never changes. `./make` adds one.
//!
//! | file | content |
//! | --- | --- |
//! | `files.tar.gz` | the disks of a cluster after a power cut, with its keys and passwords. `maker/cluster` has filled it |
//! | `*.json` | what that release has answered when it opened those files again |
//!
//! If a test fails, a stored format has changed. Raise its version, and migrate the old version where it is read.
#![allow(clippy::disallowed_methods, reason = "a test waits with a deadline")]

mod actors;
mod answers;
mod compare;
mod decoding;
mod fixture;
mod work;
