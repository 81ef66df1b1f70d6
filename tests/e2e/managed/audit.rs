//! The audit log.

use std::time::Duration;

use mesos_auth::audit::{Entry, Outcome};
use mesos_testkit::{Cluster, eventually};

#[test]
fn the_log_names_who_changed_something_and_who_was_refused() {
    let cluster = Cluster::start();
    cluster.add_team("eng");
    let (admin, alice) = (cluster.admin(), cluster.add_person("alice", "eng", "member"));
    let post = |path, token, body| cluster.request(cluster.port, "POST", path, token, body).0;
    let token = Some(alice.token.as_str());
    let app = r#"{"id":"/eng/web","cmd":"true","instances":0,"env":{"name":"s3cret"}}"#;
    eventually(Duration::from_secs(60), "the app is created", || {
        post("/services/v2/apps", token, app) == 201
    });
    assert_eq!(
        post("/api/v1", token, r#"{"type":"DRAIN_AGENT","drain_agent":{"agent_id":{"value":"S1"}}}"#),
        403
    );
    assert_eq!(post("/login", None, r#"{"principal":"alice","secret":"s3cret"}"#), 403);
    let (code, output) = admin.run(&["execute", "--name=probe", "--command=true"]).into_combined();
    assert_eq!(code, Some(0), "{output}");
    assert_eq!(cluster.request(cluster.port, "GET", "/allocator/roles", token, "").0, 403);
    assert_ne!(alice.run(&["admin", "audit"]).into_combined().0, Some(0));

    let (code, log, errors) = admin.run(&["admin", "audit", "--limit=10000", "-o", "json"]).into_parts();
    assert_eq!(code, Some(0), "{errors}");
    assert!(!log.contains("s3cret") && !log.contains(&alice.token), "{log}");
    let entries: Vec<Entry> = serde_json::from_str(&log).unwrap();
    for expected @ (account, action, object, outcome) in [
        ("admin", "POST", "/accounts/alice", Outcome::Ok),
        ("alice", "POST", "id=/eng/web", Outcome::Ok),
        ("alice", "DRAIN_AGENT", "agent_id=S1", Outcome::Denied),
        ("alice", "LOGIN", "/login", Outcome::Unauthenticated),
        ("admin", "LAUNCH", "task_id=probe", Outcome::Ok),
        ("alice", "GET", "/allocator/roles", Outcome::Denied),
        ("alice", "GET", "/", Outcome::Denied),
    ] {
        let matches = |it: &Entry| {
            (it.account.as_deref(), it.action.as_str(), it.outcome) == (Some(account), action, outcome)
                && it.object.contains(object)
                && it.address.is_some_and(|it| it.is_loopback())
        };
        assert!(entries.iter().any(matches), "{expected:?} is missing from {log}");
    }
}
