//! Legacy paths such as `/state.json` are protected like the routes that they alias.

use super::SecuredMaster;

#[test]
fn legacy_paths_need_the_same_authorization() {
    let acls = r#"{"permissive": false,
        "view_flags": [{"principals":{"values":["admin"]},"flags":{"type":"ANY"}}],
        "access_mesos_logs": [{"principals":{"values":["admin"]},"logs":{"type":"ANY"}}],
        "get_endpoints": [{"principals":{"values":["admin"]},"paths":{"type":"ANY"}}]}"#;
    let cluster = SecuredMaster::start(|security| security.http.acls = Some(acls.to_owned()));
    for (path, for_guest) in [
        ("/state.json", 200),
        ("/master/flags.json", 403),
        ("/stats.json", 403),
        ("/files/debug.json", 403),
        ("/files/read.json?path=/master/log&offset=0", 403),
    ] {
        let status = |name: &str, secret: &str| cluster.ask(name, secret, "GET", path, "").0;
        assert_eq!(
            [status("", ""), status("guest", "g"), status("admin", "a")],
            [401, for_guest, 200],
            "{path}"
        );
    }
}

#[test]
fn the_firewall_closes_both_names_of_a_path() {
    for closed in [r#"["/tasks","/metrics/snapshot"]"#, r#"["/tasks.json","/master/stats.json"]"#] {
        let rules = format!(r#"{{"disabled_endpoints":{{"paths":{closed}}}}}"#);
        let cluster = SecuredMaster::start(|security| security.http.firewall_rules = Some(rules));
        for path in ["/tasks", "/tasks.json", "/master/tasks.json/", "/stats.json", "/metrics/snapshot"] {
            assert_eq!(cluster.ask("admin", "a", "GET", path, "").0, 403, "{path} with {closed}");
        }
        assert_eq!(cluster.ask("admin", "a", "GET", "/system/stats.json", "").0, 200);
    }
}
