//! The files of the jobs of `mesos submit`.

mod copies;
mod histories;
mod modes;
mod outputs;
mod pipelines;
mod results;
mod sweeps;

use mesos_testkit::binary;

use super::Site;

/// Runs a script that stops at the first failure, in a directory of its own.
#[track_caller]
fn run(script: &str) -> String {
    run_on(&Site::start(), script)
}

#[track_caller]
fn run_on(site: &Site, script: &str) -> String {
    site.run(&in_project(script))
}

fn in_project(script: &str) -> String {
    let mesos = format!("mesos() {{ {} \"$@\"; }}", binary().display());
    format!("set -e; {mesos}; mkdir project; cd project; {script}")
}
