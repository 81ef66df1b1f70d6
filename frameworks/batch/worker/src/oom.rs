//! Notices that the kernel has killed processes of the job for lack of memory. See `oom_kill` in the kernel's cgroup documentation.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;

use mesos_api::built_in::OOM_EVENTS_VARIABLE;

/// `None` if the job has no memory cgroup.
static EVENTS: LazyLock<Option<File>> =
    LazyLock::new(|| File::open(std::env::var_os(OOM_EVENTS_VARIABLE)?).ok());

/// The number of processes that had been killed at some time.
#[derive(Clone, Copy)]
pub(crate) struct OomKills(u64);

impl OomKills {
    pub(crate) fn now() -> OomKills {
        let read = |file: &File| {
            let mut text = [0; 512];
            let length = file.read_at(&mut text, 0).ok()?;
            str::from_utf8(&text[..length])
                .ok()?
                .lines()
                .find_map(|it| it.strip_prefix("oom_kill ")?.parse().ok())
        };
        OomKills(EVENTS.as_ref().and_then(read).unwrap_or(0))
    }

    /// Returns a message if more have been killed since.
    pub(crate) fn describe_later(self) -> Option<String> {
        let killed = match OomKills::now().0.saturating_sub(self.0) {
            0 => return None,
            1 => "a process".to_owned(),
            count => format!("{count} processes"),
        };
        Some(format!("the kernel has killed {killed} of the job; request more with --mem"))
    }
}
