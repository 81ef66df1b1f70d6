//! Errors in scenario files name the line and what was expected.

use expect_test::{Expect, expect};
use mesos_simulate::scenario::{Draw, Scenario, Sweep};

const GOOD: &str = r#"
[[agents]]
name = "node"
count = 2
resources = "cpus:8;mem:8192"

[[frameworks]]
name = "ads"

[[frameworks.jobs]]
resources = "cpus:1;mem:512"
duration = "1mins"
"#;

fn check(from: &str, to: &str, expected: Expect) {
    let text = GOOD.replacen(from, to, 1);
    assert_ne!(text, GOOD);
    expected.assert_eq(&Scenario::parse(&text, &[]).unwrap_err().to_string());
}

#[test]
fn errors_name_the_line_and_what_was_expected() {
    check(
        "count = 2",
        "cuont = 2",
        expect![[r#"
        line 4: unknown field `cuont`, expected one of `name`, `count`, `copies`, `resources`
          4 | cuont = 2"#]],
    );
    check(
        "\"1mins\"",
        "\"soon\"",
        expect![[r#"
        line 12: expected a duration such as 15secs or 1.5mins (a number and one of ns, us, ms, secs, mins, hrs, days, weeks), found 'soon'
          12 | duration = "soon""#]],
    );
    check(
        "\"1mins\"",
        "\"normal 1mins\"",
        expect![[r#"
        line 12: expected one value, or `exponential MEAN`, `uniform LEAST MOST`, `lognormal MEDIAN DEVIATION` or `pareto LEAST EXPONENT`, found `normal 1mins`
          12 | duration = "normal 1mins""#]],
    );
    check(
        "cpus:1;",
        "cpus:9;",
        expect![[r#"
        line 11: expected tasks that fit on an agent: the largest have cpus:8; mem:8192
          11 | resources = "cpus:9;mem:512""#]],
    );
    check(
        "cpus:1;",
        "cpus=1;",
        expect![[r#"
        line 11: expected resources such as `cpus:8;mem:32768`: 'cpus=1': write name:value or name(role):value, with one ':'
          11 | resources = "cpus=1;mem:512""#]],
    );
    check(
        "count = 2",
        "count = 0",
        expect![[r#"
        line 4: expected 1 to 100000 agents together, found 0
          4 | count = 0"#]],
    );
    check(
        "name = \"ads\"",
        "name = \"ads\"\nweight = -1",
        expect![[r#"
        line 9: expected a weight above zero, found -1
          9 | weight = -1"#]],
    );
    check(
        "duration",
        "agents = \"big\"\nduration",
        expect![[r#"
        line 12: expected a name of [[agents]], `node`, found `big`
          12 | agents = "big""#]],
    );
    check(
        "[[agents]]",
        "[master]\nwork_dir = \"/tmp\"\n[[agents]]",
        expect![[r#"
        line 3: expected one of agent_ping_timeout, agent_removal_rate_limit, agent_reregister_timeout, allocation_interval, allocation_policy, fair_sharing_excluded_resource_names, filter_gpu_resources, framework_sorter, headroom_scraps, max_agent_ping_timeouts, min_allocatable_resources, offer_timeout, preemption, preemption_grace, role_sorter, roles, user_sorter, found `work_dir`
          3 | work_dir = "/tmp""#]],
    );
    check(
        "[[agents]]",
        "[master]\nallocation_interval = \"soon\"\n[[agents]]",
        expect![[r#"
        line 3: expected a flag of `mesos master`: invalid value 'soon' for '--allocation_interval <DURATION>': expected a duration such as 15secs or 1.5mins (a number and one of ns, us, ms, secs, mins, hrs, days, weeks), found 'soon'
          3 | allocation_interval = "soon""#]],
    );
    check(
        "[[agents]]",
        "until = \"web\"\n[[agents]]",
        expect![[r#"
        line 2: expected the name of a framework, found `web`
          2 | until = "web""#]],
    );
    check(
        "[[frameworks.jobs]]",
        "[[frameworks.jobs]",
        expect![[r#"
        line 10: unclosed array table, expected `]`
          10 | [[frameworks.jobs]"#]],
    );
}

#[test]
fn a_sweep_overrides_existing_values_and_adds_missing_ones() {
    let parse = |key, value| Scenario::parse(GOOD, &[(key, value)]);
    let weight = parse("weight.ads", "2").unwrap().frameworks[0].weight.clone();
    assert_eq!(weight.map(|it| it.into_inner()), Some(2.0));
    assert_eq!(*parse("count.node", "7").unwrap().agents[0].count.get_ref(), 7);
    assert_eq!(parse("duration.ads", "2mins").unwrap().frameworks[0].jobs[0].duration, Draw::Constant(120.0));
    assert_eq!("seed=1..3".parse::<Sweep>().unwrap().values, ["1", "2", "3"]);
    "seed=3..1".parse::<Sweep>().unwrap_err();
    assert_eq!(parse("seed", "9").unwrap().seed, 9);
    assert!(parse("master.allocation_interval", "5secs").unwrap().master.contains_key("allocation_interval"));
    expect!["line 1: expected agents or a framework with jobs for `weight.web`, and found none of that name"]
        .assert_eq(&parse("weight.web", "2").unwrap_err().to_string());
    expect![[r#"
        line 8: unknown field `wieght`, expected one of `name`, `copies`, `role`, `weight`, `priority`, `guarantee`, `limit`, `refuse`, `jobs`
          8 | wieght = 2"#]]
    .assert_eq(&parse("wieght.ads", "2").unwrap_err().to_string());
    expect!["expected FIELD.NAME=VALUE,VALUE such as weight.ads=1,2,4, found `weight.ads`"]
        .assert_eq(&"weight.ads".parse::<Sweep>().unwrap_err().to_string());
}
