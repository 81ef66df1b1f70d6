//! Steps of the wall clock, and failovers between schedulers whose clocks differ.

use mesos_api::clock::ClockStep;

use super::*;

const HOUR: i64 = 3600;
const YEAR: i64 = 365 * 24 * HOUR;

/// The ways in which the clock changes by some seconds.
const CHANGES: [fn(&mut JobsFixture, i64); 2] = [step, fail_over];

fn step(world: &mut JobsFixture, secs: i64) {
    ClockStep(secs * 1000).apply(&mut world.now);
    world.queue.clock_stepped(ClockStep(secs * 1000));
    world.jobs.clock_stepped(ClockStep(secs * 1000), world.now);
}

fn fail_over(world: &mut JobsFixture, secs: i64) {
    ClockStep(secs * 1000).apply(&mut world.now);
    world.jobs.dirty_jobs.extend(world.jobs.jobs.keys().cloned());
    world.restart(&mut BTreeMap::new());
    world.jobs.adopt_stored_times(world.now);
}

/// Returns the number of runs in the next `secs` seconds.
fn runs_within(world: &mut JobsFixture, secs: u64) -> usize {
    let mut n_runs = 0;
    for _ in 0..secs {
        world.wait(1);
        n_runs += world.run_all(TaskState::TaskFinished).len();
    }
    n_runs
}

fn repeating(interval: &str) -> JobsFixture {
    let (mut world, mut job) = (JobsFixture::new([]), by_cron("job", "* * * * *", true));
    job.schedules[0].when = Recurrence::repeat(interval, None, world.now).unwrap();
    world.jobs.put(job, world.now).unwrap();
    world
}

#[test]
fn a_frequent_job_keeps_its_rate() {
    for change in CHANGES {
        for (secs, n_runs) in [(YEAR, 4), (HOUR, 4), (-HOUR, 3), (-YEAR, 3), (-60, 2)] {
            let mut world = JobsFixture::new([by_cron("job", "* * * * *", true)]);
            assert_eq!(runs_within(&mut world, 120), 2);
            change(&mut world, secs);
            assert_eq!(runs_within(&mut world, 180), n_runs, "{secs}");
        }
    }
}

#[test]
fn a_job_at_a_fixed_time_runs_once_despite_wrong_dates_before_and_after() {
    for change in CHANGES {
        for secs in [YEAR, -YEAR, HOUR, -HOUR, -120] {
            let daily = JobsFixture::new([by_cron("job", "2 12 * * *", true)]);
            for mut world in [daily, repeating("R1/2026-12-21T12:02:00Z/P1D")] {
                for n_runs in [1, 0] {
                    change(&mut world, secs);
                    runs_within(&mut world, 2);
                    change(&mut world, -secs);
                    assert_eq!(runs_within(&mut world, 120), n_runs, "{secs}");
                }
            }
        }
    }
}

#[test]
fn an_interval_that_began_at_a_wrong_date_has_its_remaining_runs() {
    for change in CHANGES {
        let mut world = repeating("R5//PT10S");
        assert_eq!(runs_within(&mut world, 15), 2);
        change(&mut world, -YEAR);
        assert_eq!(runs_within(&mut world, 100), 3);
    }
}

#[test]
fn a_waiting_run_keeps_its_launch_timeout() {
    for change in CHANGES {
        for secs in [YEAR, -YEAR] {
            let mut world = JobsFixture::new([job("job", &[])]);
            let run = world.jobs.start("job", Overrides::default(), world.now).unwrap();
            change(&mut world, secs);
            world.wait(59);
            assert!(world.wants_offers(), "{secs}");
            world.wait(1);
            assert!(world.jobs.run(&run).is_none(), "{secs}");
        }
    }
}

#[test]
fn a_corrected_date_makes_no_job_overdue() {
    for steps in [[YEAR, 0], [-48 * HOUR, 48 * HOUR]] {
        let mut world = JobsFixture::new([by_cron("job", "0 3 * * *", true)]);
        for secs in steps {
            step(&mut world, secs);
            assert_eq!(runs_within(&mut world, 2), 0);
        }
        assert!(world.jobs.get("job").unwrap().history.skipped.is_none(), "{steps:?}");
    }
}

#[test]
fn finished_runs_are_numbered_regardless_of_their_dates() {
    for change in CHANGES {
        let mut world = JobsFixture::new([job("job", &[])]);
        for (secs, end) in [(YEAR, TaskState::TaskFinished), (-YEAR, TaskState::TaskFailed)] {
            change(&mut world, secs);
            world.jobs.start("job", Overrides::default(), world.now).unwrap();
            world.run_all(end);
        }
        let history = &world.jobs.get("job").unwrap().history;
        assert_eq!((history.successes.runs[0].sequence, history.failures.runs[0].sequence), (1, 2));
    }
}
