//! Fuzzes JSON decoding of API calls. Every call that decodes must survive a round trip.
#![cfg_attr(fuzzing, no_main)]

use mesos_api::json;
use mesos_api::schema::Described;
use mesos_api::v1;
use mesos_fuzz::fuzz_target;

fuzz_target!(|text: &[u8]| {
    check::<v1::scheduler::Call>(text);
    check::<v1::executor::Call>(text);
    check::<v1::master::Call>(text);
    check::<v1::agent::Call>(text);
});

fn check<M: Described + PartialEq + serde::Serialize>(text: &[u8]) {
    if let Ok(message) = json::from_slice::<M>(text) {
        // Encoded once before the comparison, so that both messages have the declared defaults.
        let first = json::to_vec(&message);
        let again = json::from_slice::<M>(&first).expect("our own JSON reads back");
        assert!(first == json::to_vec(&again), "our own JSON reads back as the same");
    }
}
