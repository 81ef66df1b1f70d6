//! Fuzzes the parsers of durations, sizes, ids and roles.
#![cfg_attr(fuzzing, no_main)]

use mesos_api::byte_size;
use mesos_api::duration;
use mesos_api::ids;
use mesos_api::roles;
use mesos_fuzz::fuzz_target;

fuzz_target!(|text: &str| {
    if let Ok(parsed) = duration::parse(text) {
        assert_eq!(duration::parse(&duration::format(parsed)), Ok(parsed));
    }
    if let Ok(parsed) = byte_size::parse(text) {
        assert_eq!(byte_size::parse(&byte_size::format(parsed)), Ok(parsed));
    }
    if ids::validate(text).is_ok() {
        assert!(!text.contains('/'));
        assert!(text.len() <= ids::ID_BYTES_MAX);
    }
    if roles::validate(text).is_ok() {
        assert!(roles::ancestors(text).all(|ancestor| roles::validate(ancestor).is_ok()));
    }
});
