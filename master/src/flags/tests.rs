//! Tests of flag parsing and validation.

use super::*;

fn options(change: impl Fn(&mut Flags)) -> Result<mesos_allocator::Options, InvalidFlag> {
    let mut flags = Flags::default();
    change(&mut flags);
    flags.allocator()
}

#[test]
fn flags_map_to_allocator_options() {
    let domain: DomainInfo =
        mesos_api::json::from_slice(br#"{"fault_domain":{"region":{"name":"r"},"zone":{"name":"z"}}}"#)
            .unwrap();
    let options = options(|flags| {
        flags.allocator = "HierarchicalDRF".into();
        flags.role_sorter = "random".into();
        flags.framework_sorter = "random".into();
        flags.domain = Some(domain.clone());
        flags.allocator_recovery_timeout = Some(Duration::from_secs(7).into());
        flags.allocator_agent_recovery_factor = 0.5;
        flags.headroom_scraps = true;
    })
    .unwrap();
    assert!(options.headroom_scraps);
    assert_eq!(options.sorter, SorterKind::Random);
    assert_eq!(options.region.as_deref(), Some("r"));
    assert_eq!(options.recovery_timeout, Duration::from_secs(7));
    assert_eq!(options.agent_recovery_factor, 0.5);
}

#[test]
fn the_defaults_are_the_allocators_own() {
    let (options, own) = (options(|_| {}).unwrap(), mesos_allocator::Options::default());
    assert_eq!(format!("{options:?}"), format!("{own:?}"));
}

#[test]
fn errors_describe_the_valid_values() {
    type Change = fn(&mut Flags);
    let wrong: [(Change, &str); 5] = [
        (
            |flags| flags.allocator = "org_example_Mine".into(),
            "`--allocator` is `org_example_Mine`; the allocator here is `hierarchical`, also called `HierarchicalDRF`",
        ),
        (|flags| flags.role_sorter = "fifo".into(), "`--role_sorter` is `fifo`; it is `drf` or `random`"),
        (
            |flags| flags.framework_sorter = "DRF".into(),
            "`--framework_sorter` is `DRF`; it is `drf` or `random`",
        ),
        (
            |flags| flags.role_sorter = "random".into(),
            "`--framework_sorter` is `drf`; it must match `--role_sorter`, `random`",
        ),
        (
            |flags| flags.allocator_agent_recovery_factor = f64::NAN,
            "`--allocator_agent_recovery_factor` is `NaN`; it must be a fraction from 0 to 1",
        ),
    ];
    for (change, expected) in wrong {
        assert_eq!(options(change).unwrap_err().to_string(), expected);
    }
}

#[test]
fn rates_and_weights_are_read() {
    let config = |rate: &str, weights: &str, roles: Option<&str>| {
        let flags = Flags {
            registry: RegistryKind::InMemory,
            agent_removal_rate_limit: Some(rate.into()),
            weights: Some(weights.into()),
            roles: roles.into_iter().map(str::to_owned).collect(),
            ..Flags::default()
        };
        flags.cluster_config().map_err(|error| error.to_string())
    };
    let read = config("10/2mins", " a = 2, b/c=0.5,", None).unwrap();
    assert_eq!(read.agent_removal_limit, Some((10, Duration::from_secs(120))));
    let read: Vec<_> = read.weights.iter().map(|it| (it.role().to_owned(), it.weight)).collect();
    assert_eq!(read, [("a".to_owned(), 2.0), ("b/c".to_owned(), 0.5)]);
    for rate in ["10", "0/1secs", "x/1secs", "1/0ns", "1/"] {
        let expected = format!(
            "`--agent_removal_rate_limit` is `{rate}`; it is a number of agents per time, such as `10/1mins`"
        );
        assert_eq!(config(rate, "", None).unwrap_err(), expected);
    }
    for (weights, roles, expected) in [
        ("a", None, "it is a list of roles with their weights, such as `a=2,b=0.5`"),
        ("a=0", None, "the weight of `a` is a number above zero"),
        ("a=inf", None, "the weight of `a` is a number above zero"),
        ("a=1,a=2", None, "role `a` has more than one weight"),
        ("a=1", Some("b"), "role `a` is not among `--roles`"),
        ("=1", None, "Role name must not be empty"),
    ] {
        let seen = config("1/1secs", weights, roles).unwrap_err();
        assert_eq!(seen, format!("`--weights` is `{weights}`; {expected}"));
    }
}

#[test]
fn the_waits_after_a_failover_default_to_the_agent_timeout() {
    let waits = |flags: Flags| {
        let flags = Flags { registry: RegistryKind::InMemory, ..flags };
        [flags.cluster_config().unwrap().recovery_timeout, flags.allocator().unwrap().recovery_timeout]
            .map(|it| it.as_secs())
    };
    assert_eq!(waits(Flags::default()), [75, 75]);
    assert_eq!(waits(Flags { max_agent_ping_timeouts: 2, ..Flags::default() }), [30, 30]);
    let agent_reregister_timeout = Some(Duration::from_secs(600).into());
    assert_eq!(waits(Flags { agent_reregister_timeout, ..Flags::default() }), [600, 600]);
}
