//! What runs and waits on a cluster while its operations are timed.

use mesos_benches::shell::Shell;
use mesos_benches::{Result, sized};
use mesos_testkit::Cluster;

pub(crate) const CPUS_PER_MACHINE: u32 = 8;

// On the small cluster.
const N_SERVICES: usize = 8;
const N_ENDED_JOBS: usize = 50;
const N_HELD_JOBS: usize = 200;
const N_SWEEP_TASKS: usize = 100;
const N_LOG_LINES: usize = 10_000;

/// Creates what [`OPERATIONS`](crate::operations::OPERATIONS) name:
///
/// - the stack `shop`, with the services `s1`, `s2` and so on, and two revisions;
/// - the service `web`, with a long log, and the service `spare`, which the operations change;
/// - the sweep `sweep`, which has ended, other jobs that have ended, and jobs named `held`.
pub(crate) fn create(cluster: &Cluster, shell: &Shell, scale: usize) -> Result<()> {
    let [n_services, n_ended, n_held, n_tasks, n_lines] =
        [N_SERVICES, N_ENDED_JOBS, N_HELD_JOBS, N_SWEEP_TASKS, N_LOG_LINES].map(|n| sized(n) * scale);
    std::fs::write(shell.directory.join("compose.yaml"), compose_file(cluster.image(), n_services))?;
    shell.run(&format!(
        r#"mkdir empty project
        VERSION=0 mesos deploy compose.yaml --yes
        mesos deploy compose.yaml --yes
        mesos run web --min-healthy=0secs --cpus=0.1 -- 'seq -f "request %061.0f" {n_lines}; echo 1 > ready; exec sleep 3600'
        mesos run spare --min-healthy=0secs --shutdown-delay=0secs --cpus=0.1 -- 'exec sleep 3600'
        until mesos exec web -- test -e ready; do sleep 0.1; done
        (cd project; mesos submit --name=sweep --array=1-{n_tasks} -- echo {{}})
        for n in $(seq {n_ended}); do sbatch -Q -J ended -o /dev/null --wrap true; done
        while [ -n "$(squeue -h -o %i)" ]; do sleep 0.1; done
        for n in $(seq {n_held}); do sbatch --parsable --hold -J held -o /dev/null --wrap true > last; done"#
    ))?;
    Ok(())
}

/// `VERSION` changes only the first service.
fn compose_file(image: &str, n_services: usize) -> String {
    let mut file = "name: shop\nservices:\n".to_owned();
    for n in 1..=n_services {
        let version = if n == 1 { "${VERSION:-1}" } else { "1" };
        file += &format!(
            r#"  s{n}:
    image: {image}
    command: [/bin/sh, -c, "echo version {version}; exec sleep 3600"]
    stop_signal: SIGKILL
    deploy:
      resources: {{reservations: {{cpus: "0.1", memory: 32M}}}}
      update_config: {{monitor: 0s}}
    x-mesos: {{shutdown_delay: 0s}}
"#
        );
    }
    file
}
