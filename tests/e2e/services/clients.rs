//! What Marathon's clients see, and what our own clients see.

use super::*;

fn send_extended(port: u16, method: &str, path: &str, body: &Value) -> (u16, String) {
    request(port, method, path, &[JSON, ("Mesos-Extensions", "1")], body.to_string().as_bytes())
        .expect("an answer")
}

#[test]
fn marathons_clients_neither_see_nor_remove_extensions() {
    let (_master, port) = lone_master(&[]);
    eventually(SOON, "the scheduler answers", || get_json(port, "/v2/apps")["apps"].is_array());
    let app = json!({"id": "/shop/web", "cmd": "x"});
    let mut extended = app.clone();
    extended["extensions"] = json!({"update": {"deadlineSeconds": 777}});
    assert_eq!(send_extended(port, "POST", "/v2/apps", &extended).0, 201);
    let replace = "/v2/apps/shop/web?force=true&partialUpdate=false";
    assert_eq!(send(port, "PUT", replace, &app).0, 200);
    assert_eq!(send(port, "PUT", "/v2/groups/shop?force=true", &json!({"apps": [app]})).0, 200);
    let has_extensions = |(_, body): (u16, String)| body.contains("deadlineSeconds");
    for path in
        ["/v2/apps", "/v2/apps/shop/web", "/v2/groups", "/v2/apps/shop/*", "/v2/groups/apps", "/v2/queue"]
    {
        assert!(has_extensions(send_extended(port, "GET", path, &Value::Null)), "{path}");
        assert!(!has_extensions(send(port, "GET", path, &Value::Null)), "{path}");
    }
    assert_eq!(send_extended(port, "PUT", replace, &app).0, 200);
    assert!(!has_extensions(send_extended(port, "GET", "/v2/apps", &Value::Null)));

    let annotated = json!({"id": "a", "cmd": "x", "maintainer": "me"});
    assert_eq!(send_extended(port, "POST", "/v2/apps", &annotated).0, 422);
    assert_eq!(send(port, "POST", "/v2/apps", &annotated).0, 201);
    assert_eq!(send(port, "DELETE", "/v2/apps/a?force=false", &Value::Null).0, 409);
    assert_eq!(send(port, "DELETE", "/v2/apps/a", &Value::Null).0, 200);
    let pong = request(port, "GET", "/ping", &[("Accept", "application/json")], b"").expect("an answer");
    assert_eq!(pong.1, r#""pong""#);
}
