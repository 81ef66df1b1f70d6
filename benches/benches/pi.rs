//! `cargo bench -p mesos-benches --bench pi`: single-core throughput of the π kernel (points per second) and
//! the particle tally (lines per second).

use std::hint::black_box;

use mesos_benches::{Target, best_of, rate, row, sized, timed};
use mesos_particles::chunk::tally_data;
use mesos_particles::generate::generate;
use mesos_pi::kernel::Kernel;

fn main() {
    let (n_points, n_lines) = (sized(200_000_000), sized(500_000));
    // Warm up and verify the result: a kernel that counts nothing would be the fastest.
    for kernel in Kernel::supported() {
        assert_eq!(kernel.count_inside(7, 0..1_000_000), 784_566);
    }
    for kernel in Kernel::supported() {
        let took = best_of(5, || timed(|| _ = black_box(kernel.count_inside(black_box(7), 0..n_points))));
        let points = rate(n_points, took) / 1e6;
        row(
            &format!("pi, {}: points/s on one core", kernel.name()),
            points,
            "million",
            Target::AtLeast(400.0),
        );
    }

    let mut lines = Vec::new();
    generate(n_lines, 1, &mut lines).expect("memory can be written");
    assert_eq!(tally_data(&lines, 0).particles(), n_lines);
    let took = best_of(5, || timed(|| drop(black_box(tally_data(black_box(&lines), 0)))));
    let particles = rate(n_lines, took) / 1e6;
    row(
        "particles: lines/s on one core, read, solved and tallied",
        particles,
        "million",
        Target::AtLeast(1.0),
    );
}
