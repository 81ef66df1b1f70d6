//! Fuzzes the reader of tokens. Only one with the right signature counts, whatever it claims.
#![no_main]

use auth::fuzzing;
use auth::token::Key;
use libfuzzer_sys::fuzz_target;
use libprocess::Time;

fuzz_target!(|text: &str| {
    let (key, now) = (Key::new("0123456789abcdef"), Time::from_secs_f64(1e9));
    assert!(key.check(text, now).is_err(), "forged");
    if let Ok(client) = fuzzing::claims(&key, text, now) {
        // A name comes with an end.
        assert!(client.name.is_none_or(|name| !name.is_empty() && client.claims.contains_key("exp")));
    }
});
