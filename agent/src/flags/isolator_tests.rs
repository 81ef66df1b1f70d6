//! `--isolation` selects isolators.

use mesos_api::v1::ResourceStatistics;
use mesos_containerizer::Stat;
use mesos_containerizer::flags::LauncherKind;
use mesos_containerizer::isolators::{self, IsolationError};
use mesos_containerizer::plan::Isolators;

fn named(names: &str) -> Result<Isolators, IsolationError> {
    isolators::named(names, &crate::Flags::new("m", "/w").isolators())
}

#[test]
fn isolators_are_found_by_name_and_an_error_contains_the_unknown_one() {
    // The environment secret, sandbox link and sandbox copy isolators are always added.
    assert_eq!(named("process").unwrap().len(), 5);
    assert_eq!(named("posix/mem").unwrap()[0].name(), "posix/mem");
    assert!(matches!(named("posix/cpu,posix/cpu"), Err(IsolationError::Twice(name)) if name == "posix/cpu"));
    assert!(matches!(named("gpu"), Err(IsolationError::Unknown(name)) if name == "gpu"));
    assert_eq!(named("process,appc/runtime,docker/volume").unwrap().len(), 5, "these cause only a warning");
    let error = named("volume/csi").err().unwrap().to_string();
    assert!(error.contains("no resource providers"), "{error:?}");
    let error = named("linux/seccomp").err().unwrap().to_string();
    assert!(error.contains("--seccomp_config_dir"), "{error:?}");
}

#[test]
fn the_posix_launcher_makes_no_namespaces() {
    let mut settings = crate::Flags::new("m", "/w").isolators();
    settings.flags.launcher = Some(LauncherKind::Posix);
    assert!(isolators::named("posix/cpu,linux/nnp", &settings).is_ok());
    let refusal = isolators::named("filesystem/linux", &settings).err().unwrap().to_string();
    assert!(refusal.ends_with("needs --launcher=linux"), "{refusal}");
}

#[test]
fn usage_is_the_sum_over_the_processes() {
    let stat = Stat {
        parent: 1,
        group: 1,
        session: 1,
        state: 'S',
        user_ticks: 100,
        system_ticks: 50,
        threads: 2,
        resident_pages: 10,
        started_ticks: 1,
    };
    let mut usage = ResourceStatistics::default();
    for isolator in named("posix/cpu,posix/mem").unwrap().iter() {
        isolator.usage(&"c".into(), &[stat, stat], &mut usage);
    }
    assert_eq!(usage.cpus_user_time_secs, Some(2.0 * usage.cpus_system_time_secs.unwrap()));
    assert_eq!((usage.processes, usage.threads), (Some(2), Some(4)));
    assert!(usage.mem_rss_bytes.is_some_and(|bytes| bytes >= 20 * 4096));
}
