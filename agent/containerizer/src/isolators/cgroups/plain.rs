//! Controllers that only create a cgroup per container, for operators who configure or read it themselves.

use super::Controller;

pub(super) struct Plain {
    name: &'static str,
    needs: [&'static [&'static str]; 2],
}

pub(super) const CPUSET: Plain = Plain { name: "cgroups/cpuset", needs: [&["cpuset"], &["cpuset"]] };
pub(super) const HUGETLB: Plain = Plain { name: "cgroups/hugetlb", needs: [&["hugetlb"], &["hugetlb"]] };
pub(super) const PERF_EVENT: Plain = Plain { name: "cgroups/perf_event", needs: [&["perf_event"], &[]] };

impl Controller for Plain {
    fn name(&self) -> &'static str {
        self.name
    }

    fn needs(&self) -> [&'static [&'static str]; 2] {
        self.needs
    }
}
