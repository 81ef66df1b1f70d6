//! Small clusters, run as `mesos simulate` runs them.

use mesos_simulate::scenario::Scenario;
use mesos_simulate::{Outcome, mean, plot};

const TWO_TEAMS: &str = r#"
title = "Two teams"

[[agents]]
name = "node"
count = 10
resources = "cpus:8;mem:8192"

[[frameworks]]
name = "ads"

[[frameworks.jobs]]
count = 5
every = "exponential 1mins"
tasks = "uniform 50 150"
resources = "cpus:1;mem:512"
duration = "exponential 1mins"

[[frameworks]]
name = "web"

[[frameworks.jobs]]
count = 5
every = "exponential 1mins"
tasks = "uniform 50 150"
resources = "cpus:1;mem:512"
duration = "exponential 1mins"
"#;

fn run(text: &str, changes: &[(&str, &str)]) -> Outcome {
    let scenario = Scenario::parse(text, changes).unwrap_or_else(|error| panic!("{error}"));
    mesos_simulate::run(&scenario, &mut |_| {}).unwrap()
}

#[test]
fn all_jobs_complete_and_the_shares_are_equal() {
    let outcome = run(TWO_TEAMS, &[]);
    assert_eq!(outcome.note, None);
    for framework in &outcome.frameworks {
        assert_eq!((framework.n_jobs, framework.completions.len(), framework.n_lost), (5, 5, 0));
        assert_eq!(framework.waits.len() as u64, framework.n_finished);
        assert!(framework.working > 0.99, "{}", framework.working);
    }
    // While both frameworks have a backlog, each gets half of the cluster.
    let busy =
        outcome.samples.iter().filter(|it| it.used[0] > 0.98 && it.shares.iter().all(|share| *share > 0.2));
    let shares: Vec<f64> = busy.map(|it| it.shares[0]).collect();
    assert!(shares.len() > 20, "{} {}", shares.len(), mean(&shares));
    assert!((mean(&shares) - 0.5).abs() < 0.1, "{} {}", shares.len(), mean(&shares));
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_same_seed_gives_the_same_bytes() {
    let [one, same, other] =
        ["7", "7", "8"].map(|seed| vec![(String::new(), run(TWO_TEAMS, &[("seed", seed)]))]);
    assert_eq!(one, same);
    assert_eq!(plot(&one).unwrap(), plot(&same).unwrap());
    assert_ne!(one, other);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_weight_of_two_gives_twice_the_share() {
    // Long, because the framework that registers first begins with the whole cluster.
    let endless = TWO_TEAMS.replace("\"uniform 50 150\"", "3000").replace("title", "end = \"1hrs\"\ntitle");
    let outcome = run(&endless, &[("weight.ads", "2")]);
    let [ads, web] = [0, 1].map(|n| outcome.frameworks[n].share);
    // The cluster has 80 slots, so shares change in steps of more than one percent.
    assert!((ads / web - 2.0).abs() < 0.15, "{ads} {web}");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn quota_limits_and_guarantees_are_enforced() {
    let endless = TWO_TEAMS.replace("\"uniform 50 150\"", "3000").replace("title", "end = \"20mins\"\ntitle");
    let limited = run(&endless, &[("limit.ads", "cpus:8;mem:8192")]);
    assert!(limited.samples.iter().all(|it| it.shares[0] < 0.1001), "{:?}", limited.frameworks[0].share);
    let guaranteed = run(&endless, &[("guarantee.ads", "cpus:60;mem:60000"), ("weight.web", "10")]);
    assert!(guaranteed.frameworks[0].share > 0.7, "{}", guaranteed.frameworks[0].share);
}

#[test]
fn tasks_of_a_lost_agent_run_again() {
    let faults =
        format!("{TWO_TEAMS}\n[[faults]]\nat = \"2mins\"\nagents = \"node\"\ncount = 5\nlasts = \"3mins\"\n");
    let outcome = run(&faults, &[]);
    let n_lost: u64 = outcome.frameworks.iter().map(|it| it.n_lost).sum();
    assert!((20..=40).contains(&n_lost), "{n_lost} of the tasks on five agents with eight cpus");
    assert!(outcome.frameworks.iter().all(|it| it.completions.len() == 5), "{outcome:?}");
}

#[test]
fn an_agent_restarts_after_the_last_of_its_faults() {
    let fault =
        |at, lasts| format!("[[faults]]\nat = '{at}'\nagents = 'node'\ncount = 10\nlasts = '{lasts}'\n");
    let text = format!("{TWO_TEAMS}{}{}", fault("1mins", "2hrs"), fault("2mins", "10secs"));
    let outcome = run(&text, &[("tasks.ads", "1"), ("tasks.web", "1")]);
    assert_eq!(outcome.note, None);
    assert!(outcome.duration.as_secs() > 2 * 3600, "{:?}", outcome.duration);
}

#[test]
fn a_gang_starts_over_if_a_member_has_died_unnoticed() {
    let text = r#"
        agents = [{ name = "n", count = 4, resources = "cpus:1;mem:64" }]
        frameworks = [{ name = "f", jobs = [{ tasks = 4, together = true, resources = "cpus:1;mem:64", duration = "100secs" }] }]
        faults = [{ at = "50secs", agents = "n", count = 1, lasts = "10mins" }]"#;
    let outcome = &run(text, &[]).frameworks[0];
    assert_eq!((outcome.n_finished, outcome.n_lost), (4, 4));
    assert!(outcome.completions[0] >= 750.0, "{outcome:?}");
}

#[test]
fn a_gang_is_slowed_by_one_task_on_another_agent() {
    let text = r#"
        agents = [{ name = "a", count = 1, resources = "cpus:1;mem:64" }, { name = "b", count = 1, resources = "cpus:1;mem:64" }]
        [[frameworks]]
        name = "f"
        jobs = [{ tasks = 2, together = true, prefers = "a", slower = 3.0, resources = "cpus:1;mem:64", duration = "100secs" }]"#;
    let completions = &run(text, &[]).frameworks[0].completions;
    assert!((300.0..320.0).contains(&completions[0]), "{completions:?}");
}

#[test]
fn two_quotas_for_one_role_are_refused() {
    let changes = [("role.web", "ads"), ("limit.web", "cpus:1"), ("limit.ads", "cpus:2")];
    assert!(Scenario::parse(TWO_TEAMS, &changes).unwrap_err().to_string().contains("already has"));
}

#[test]
fn a_quota_of_an_unknown_resource_is_refused() {
    let error = Scenario::parse(TWO_TEAMS, &[("limit.web", "cpu:3")]).unwrap_err();
    assert!(error.to_string().contains("found `cpu`"), "{error}");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_gang_above_its_quota_limit_stops_the_run() {
    let changes =
        [("together.web", "true"), ("tasks.web", "4"), ("limit.web", "cpus:2"), ("refuse.web", "10mins")];
    assert!(run(TWO_TEAMS, &changes).note.is_some_and(|note| note.contains("ended early")));
}

#[test]
fn gang_scheduled_tasks_wait_for_each_other() {
    let text =
        TWO_TEAMS.replacen("duration = \"exponential 1mins\"", "duration = \"1mins\"\ntogether = true", 1);
    let outcome = run(&text.replacen("\"uniform 50 150\"", "\"uniform 20 60\"", 1), &[]);
    let ads = &outcome.frameworks[0];
    assert_eq!(ads.completions.len(), 5);
    assert!(ads.working < 0.99, "{ads:?}");
    assert!(ads.completions.iter().all(|time| *time >= 60.0), "{ads:?}");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_stuck_run_stops_early() {
    let text = TWO_TEAMS.replace("name = \"web\"", "name = \"web\"\nlimit = \"cpus:0.5;mem:8192\"");
    let outcome = run(&text, &[]);
    assert_eq!(outcome.starved().map(|it| &*it.name).collect::<Vec<_>>(), ["web"]);
    assert!(outcome.note.is_some_and(|note| note.contains("ended early")));
    assert_eq!(outcome.frameworks[1].n_finished, 0);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn all_scenarios_of_the_paper_begin_to_run() {
    let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/paper")).unwrap();
    for path in files.map(|file| file.unwrap().path()).filter(|path| path.extension().unwrap() == "toml") {
        let outcome = run(&std::fs::read_to_string(&path).unwrap(), &[("end", "5secs")]);
        assert!(outcome.frameworks.iter().any(|it| it.n_offers > 0), "{}", path.display());
    }
}
