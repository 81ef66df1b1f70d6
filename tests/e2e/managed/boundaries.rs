//! The protections that apply to every feature: one team does not act on another team or on an admin.

use mesos_testkit::{Cluster, SOON, eventually_some};
use serde_json::{Value, json};

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_admin_of_a_team_does_not_attract_the_work_of_others() {
    let cluster = Cluster::start();
    ["eng", "ops"].into_iter().for_each(|team| cluster.add_team(team));
    let (admin, lead) = (cluster.admin(), cluster.add_person("lead", "eng", "admin"));
    let (bob, viewer) =
        (cluster.add_person("bob", "ops", "member"), cluster.add_person("vic", "ops", "viewer"));
    for account in ["admin", "bob", "vic"] {
        lead.ok(&["admin", "teams", "set-member", "eng", account]);
    }
    let plan = ["run", "web", "--dry-run", "--", "true"];
    let sbatch = ["slurm", "sbatch", "--hold", "--chdir=/tmp", "--wrap", "true"];
    for (who, id) in [(&admin, " /web"), (&bob, " /ops/web")] {
        assert!(who.run(&plan).stdout.contains(id), "{:?}", who.run(&plan));
        who.ok(&sbatch);
    }
    for command in [&plan[..], &sbatch] {
        assert!(viewer.run(command).stderr.contains("mesos admin teams use"), "{:?}", viewer.run(command));
    }
    assert_eq!(lead.ok(&["slurm", "squeue", "-h"]), "");
    bob.ok(&["admin", "teams", "use", "eng"]);
    assert!(bob.run(&plan).stdout.contains(" /eng/web"));
}

#[test]
fn a_team_fills_at_most_its_share_and_writes_to_no_terminal() {
    let cluster = Cluster::start();
    ["eng", "ops"].into_iter().for_each(|team| cluster.add_team(team));
    let (alice, bob) =
        (cluster.add_person("alice", "eng", "member"), cluster.add_person("bob", "ops", "member"));
    let put = |token: &str, apps: Vec<Value>| {
        let send = || {
            cluster.request(cluster.port, "PUT", "/services/v2/apps", Some(token), &json!(apps).to_string())
        };
        eventually_some(SOON, "the scheduler serves", || Some(send()).filter(|(status, _)| *status != 503))
    };
    let app = |id: String| json!({"id": id, "cmd": "echo \u{1b}]0;title\u{7}\u{9b}2J", "instances": 0});
    let (status, why) =
        put(&alice.token, (0..400).map(|n| app(format!("/eng/g{n}{}", "/a".repeat(30)))).collect());
    assert!(status == 507 && why.contains("groups"), "{status} {why}");
    assert_eq!(put(&bob.token, vec![app("/ops/web".to_owned())]).0, 200);

    bob.ok(&["slurm", "sbatch", "--hold", "--chdir=/tmp", "-J", "\u{1b}]0;title\u{7}", "--wrap", "true"]);
    for command in [&["show", "/ops/web"][..], &["show", "/ops/web", "-o", "json"], &["ps"]] {
        let printed = cluster.admin().ok(command);
        assert!(
            printed.contains("]0;title") && !printed.replace('\n', "").contains(char::is_control),
            "{printed:?}"
        );
    }
}

#[test]
fn metrics_name_nothing_that_the_lists_hide() {
    let acls = json!({"get_endpoints": [{"principals": {"values": ["bob"]}, "paths": {"values": ["/metrics/snapshot"]}}]});
    let cluster = Cluster::builder().master_flags(&[&format!("--acls={acls}")]).start();
    ["eng", "ops"].into_iter().for_each(|team| cluster.add_team(team));
    let (admin, bob) = (cluster.admin(), cluster.add_person("bob", "ops", "member"));
    admin.ok(&["admin", "quota", "set", "eng", "--limit", "cpus:1", "--yes"]);
    let refused = bob.run(&["admin", "quota", "set", "ops", "--limit", "cpus:9", "--yes"]);
    assert!(refused.stderr.contains("only a cluster admin may do this"), "{refused:?}");
    admin.ok(&["execute", "--name=classified", "--command=true"]);
    for path in ["/metrics/snapshot", "/metrics"] {
        let names = |token: &str| {
            let (status, text) = cluster.request(cluster.port, "GET", path, Some(token), "");
            assert!(status == 200 && text.contains("uptime_secs"), "{status} {text}");
            let text = text.replace('_', "/");
            ["roles/eng/", "/calls/subscribe"].map(|it| text.contains(it))
        };
        assert_eq!((names(&admin.token), names(&bob.token)), ([true; 2], [false; 2]), "{path}");
    }
}

#[test]
fn reservations_that_race_do_not_exceed_a_quota() {
    let cluster = Cluster::start();
    let (admin, mia) = (cluster.admin(), cluster.member());
    admin.ok(&["admin", "quota", "set", mesos_testkit::TEAM, "--limit", "mem:100", "--yes"]);
    let (_, agents) = cluster.request(cluster.port, "GET", "/slaves", Some(&admin.token), "");
    let agent = serde_json::from_str::<Value>(&agents).unwrap()["slaves"][0]["id"].take();
    let mem = json!({ "name": "mem", "type": "SCALAR", "scalar": { "value": 60 },
                      "reservations": [{ "type": "DYNAMIC", "role": mesos_testkit::TEAM, "principal": "mia" }] });
    let call = json!({ "type": "RESERVE_RESOURCES", "reserve_resources": { "agent_id": { "value": agent }, "resources": [mem] } });
    let reserve = || cluster.request(cluster.port, "POST", "/api/v1", Some(&mia.token), &call.to_string()).0;
    let mut statuses =
        std::thread::scope(|scope| [(); 4].map(|()| scope.spawn(reserve)).map(|it| it.join().unwrap()));
    statuses.sort();
    assert_eq!(statuses, [202, 403, 403, 403]);
}
