//! `disk/du`: measures a container's disk usage by walking its files, like du(1).

use super::disk::{DiskMeter, QuotaTree};

pub(super) struct DuMeter;

impl DiskMeter for DuMeter {
    const NAME: &'static str = "disk/du";
    const IS_QUICK: bool = false;

    fn usage(&self, tree: &QuotaTree) -> u64 {
        mesos_checkpoint::allocated(&tree.roots).bytes
    }
}
