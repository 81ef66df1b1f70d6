//! The Docker image pull timer. The shim pulls, so it passes each duration to the agent through a file.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use libprocess::metrics::Metrics;
use mesos_api::try_eprintln;

use super::AgentConfig;

/// Relative to the work directory.
const DIRECTORY: &str = "docker_pulls";

#[expect(clippy::disallowed_methods, reason = "it does not run on an actor's thread")]
pub(super) fn timed<T>(agent_config: &AgentConfig, pull: impl FnOnce() -> T) -> T {
    let (start, directory) = (Instant::now(), agent_config.work_dir.join(DIRECTORY));
    let pulled = pull();
    // The duration is in the file name, so the agent never sees a partial write.
    let file = directory.join(format!("{}.{}", agent_config.name, start.elapsed().as_micros()));
    if let Err(error) = fs::create_dir_all(&directory).and_then(|()| fs::write(file, "")) {
        try_eprintln!("cannot record the pull duration: {error}");
    }
    pulled
}

pub(super) fn collect(work_dir: &Path, metrics: &Metrics) {
    let timer = metrics.timer("containerizer/docker/image_pull", Duration::from_secs(3600));
    for file in fs::read_dir(work_dir.join(DIRECTORY)).into_iter().flatten().flatten().map(|it| it.path()) {
        let micros = file.extension().and_then(|it| it.to_str()?.parse().ok());
        if let (Some(micros), Ok(())) = (micros, fs::remove_file(&file)) {
            timer.record(Duration::from_micros(micros));
        }
    }
}
