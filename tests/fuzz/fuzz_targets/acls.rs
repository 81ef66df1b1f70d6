//! Fuzzes the ACL parser. Two principals with the same ACL scope must have the same permissions.
#![cfg_attr(fuzzing, no_main)]

use std::sync::Arc;

use mesos_auth::Acls;
use mesos_auth::Action;
use mesos_auth::Permissions;
use mesos_fuzz::fuzz_target;

fuzz_target!(|text: &str| {
    let Ok(acls) = text.parse::<Acls>() else { return };
    let acls = Arc::new(acls);
    let permissions = |name| Permissions::named(Some(acls.clone()), name);
    let clients = [permissions(None), permissions(Some("a")), permissions(Some("b"))];
    for (one, other) in [(0, 1), (1, 2)] {
        let (one, other) = (&clients[one], &clients[other]);
        if one.scope() == other.scope() {
            for object in [None, Some("a"), Some("a/b"), Some("*")] {
                assert!(Action::all().all(|it| one.allow(it, object) == other.allow(it, object)));
            }
        }
    }
});
