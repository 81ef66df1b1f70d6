//! Fuzzes the reader of access control lists. Clients of which the lists say the same must have the same rights.
#![no_main]

use std::sync::Arc;

use auth::{Acls, Action, Rights};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let Ok(acls) = text.parse::<Acls>() else { return };
    let acls = Arc::new(acls);
    let rights = |name| Rights::named(Some(acls.clone()), name);
    let clients = [rights(None), rights(Some("a")), rights(Some("b"))];
    for (one, other) in [(0, 1), (1, 2)] {
        let (one, other) = (&clients[one], &clients[other]);
        if one.scope() == other.scope() {
            for object in [None, Some("a"), Some("a/b"), Some("*")] {
                assert!(Action::all().all(|it| one.allow(it, object) == other.allow(it, object)));
            }
        }
    }
});
