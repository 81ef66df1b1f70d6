//! Authorization of the agent files and exec sessions that the master proxies.

use super::*;

#[test]
fn agent_files_and_exec_are_authenticated_and_authorized() {
    let cluster = SecuredMaster::start(|_| {});
    for path in ["/relay/files/none/browse?path=/x", "/relay/exec/none", "/relay/agents/none/flags"] {
        let status = |name: &str, secret: &str| cluster.ask(name, secret, "GET", path, "").0;
        assert_eq!([status("", ""), status("guest", "g"), status("admin", "a")], [401, 403, 404], "{path}");
    }
    let (_, guest) = cluster.ask("guest", "g", "GET", "/authorized", "");
    let guest: Value = serde_json::from_str(&guest).unwrap();
    let may = |action: &str| guest["actions"].as_array().unwrap().contains(&action.into());
    assert_eq!(guest["principal"], "guest");
    assert!(may("update_weights"), "{guest}");
    assert!(!may("drain_agents"), "{guest}");
    assert!(!may("access_sandboxes"), "{guest}");
}

#[test]
fn exec_is_authorized_by_the_user_of_the_task() {
    for (user, expected) in [("root", 404), ("nobody", 403)] {
        let entries = format!(
            r#"[{{"principals":{{"values":["guest"]}},"users":{{"values":["{user}"]}}}},
                {{"principals":{{"values":["guest"]}},"users":{{"type":"NONE"}}}}]"#
        );
        let lists = ["sessions_as_user", "sessions_under_parent_with_user"];
        let acls = lists.map(|list| format!(r#""launch_nested_container_{list}":{entries}"#)).join(",");
        let cluster = SecuredMaster::start(|security| security.http.acls = Some(format!("{{{acls}}}")));
        let master = cluster.node.find("master").unwrap();
        let (_agent, seen) = Agent::spawn(&cluster.node, "slave(1)", &master, None);
        let agent = seen.expect("registered");
        let (_driver, seen) = Driver::spawn(&cluster.node, "driver", &master, framework());
        let framework = seen.expect("registered");
        seen.expect("status t1 TASK_RUNNING");
        let ask = |task: &str| {
            let path = format!("/relay/exec/{agent}?framework_id={framework}&task_id={task}");
            cluster.ask("guest", "g", "GET", &path, "").0
        };
        // This agent does not support exec, but the master did forward the request.
        assert_eq!((ask("t1"), ask("t2")), (expected, 403), "{user}");
        assert_eq!(cluster.ask("guest", "g", "GET", &format!("/relay/exec/{agent}"), "").0, 403);
    }
}

#[test]
fn authenticated_agent_is_called_on_behalf_of_the_client() {
    for proves in [true, false] {
        let cluster = SecuredMaster::start(|security| security.authenticate_agents = proves);
        let master = cluster.node.find("master").unwrap();
        let (agent, seen) = Agent::spawn(&cluster.node, "slave(1)", &master, None);
        if proves {
            let process = agent.upid().clone();
            let proved = agent.dispatch(move |_, ctx| {
                mesos_auth::cram_md5::authenticate(Account::new("guest", "g"), &master, &process, ctx)
            });
            assert_eq!(proved.flatten().wait(TIMEOUT).unwrap(), Ok(()));
        }
        // The agent shares the master's node, so it serves the master's files.
        let path = format!("/relay/files/{}/browse?path=/master/log", seen.expect("registered"));
        let (status, text) = cluster.ask("admin", "a", "GET", &path, "");
        assert_eq!(status, if proves { 200 } else { 403 }, "{text}");
        assert!(proves || text.contains("--authenticate_agents"), "{text}");
    }
}
