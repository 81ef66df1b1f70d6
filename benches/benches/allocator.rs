//! `cargo bench --workspace --bench allocator [-- FILTER]`: runs the workloads of Apache Mesos's
//! allocator benchmarks. A filter is a substring of a workload's name.
//!
//! The benchmark calls the state machine directly, on one thread. Decoding messages and sending offers are
//! not timed. As in the allocator actor, each burst of events is followed by one allocation cycle, which is
//! timed.
//!
//! Differences from Apache Mesos's workloads:
//!
//! - Sorter: all clients are active. Apache's benchmark activates none, so it sorts an empty list.
//! - ResourceLabels: also runs with reservations that exist on the agents. Apache's benchmark uses only
//!   reservations that do not.
//! - MultiFrameworkAllocations: a framework suppresses offers once it has launched all its tasks. In Apache's
//!   benchmark it keeps receiving offers while other frameworks wait.
//! - Metrics: reads the gauge values without rendering an HTTP response.

use std::process::ExitCode;

use mesos_benches::allocator::cluster::Result;
use mesos_benches::allocator::figures::Figures;
use mesos_benches::allocator::{WORKLOADS, figures, heap};
use mesos_benches::{chosen_parts, is_full, print_load};

#[global_allocator]
static HEAP: heap::Counting = heap::Counting;

const LEGEND: &str = "
ms        CPU time of the thread, best of several runs
offers    offers made in that time
filtered  framework-agent pairs with an active offer filter
peak MB   peak heap usage so far, including the benchmark's own data
upstream  ms that Apache Mesos takes (C++, -O2, two cores)
reach     the bound in ms, on the same two cores";

fn main() -> ExitCode {
    let filters = chosen_parts();
    let wanted = |name: &str, filter: &String| name.to_lowercase().contains(&filter.to_lowercase());
    for filter in &filters {
        if !WORKLOADS.iter().any(|it| wanted(it.name, filter)) {
            let names: Vec<&str> = WORKLOADS.iter().map(|it| it.name).collect();
            eprintln!("no workload has `{filter}` in its name; the workloads are: {}", names.join(", "));
            return ExitCode::FAILURE;
        }
    }
    print_load();
    figures::print_head();
    for workload in WORKLOADS {
        if filters.is_empty() || filters.iter().any(|filter| wanted(workload.name, filter)) {
            let mut best = Figures::default();
            for _ in 0..if is_full() { workload.n_runs } else { 1 } {
                match measure(workload.run) {
                    Ok(figures) => best.keep_best(figures),
                    Err(error) => {
                        eprintln!("the workload {} failed: {error}", workload.name);
                        return ExitCode::FAILURE;
                    }
                }
            }
            if is_full() {
                best.print();
            }
        }
    }
    println!("{LEGEND}");
    ExitCode::SUCCESS
}

fn measure(run: fn(&mut Figures) -> Result<()>) -> Result<Figures> {
    heap::restart_peak();
    let mut figures = Figures::default();
    run(&mut figures)?;
    Ok(figures)
}
