//! Fuzzes token verification. A token without a valid signature must be rejected, whatever its claims.
#![cfg_attr(fuzzing, no_main)]

use libprocess::Time;
use mesos_auth::fuzzing;
use mesos_auth::token::Key;
use mesos_fuzz::fuzz_target;

fuzz_target!(|text: &str| {
    let (key, now) = (Key::new("0123456789abcdef"), Time::from_secs_f64(1e9));
    assert!(key.check(text, now).is_err(), "forged");
    if let Ok(client) = fuzzing::claims(&key, text, now) {
        // A token with a subject must have an `exp` claim.
        assert!(client.name.is_none_or(|name| !name.is_empty() && client.claims.contains_key("exp")));
    }
});
