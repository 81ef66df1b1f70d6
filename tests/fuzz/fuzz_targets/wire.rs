//! Fuzzes protobuf validation. A message that passes `wire::check` must decode, also after re-encoding.
#![cfg_attr(fuzzing, no_main)]

use mesos_api::internal;
use mesos_api::schema::Described;
use mesos_api::v0;
use mesos_api::v1;
use mesos_api::wire;
use mesos_fuzz::fuzz_target;

fuzz_target!(|body: &[u8]| {
    check::<v1::scheduler::Call>(body);
    check::<v1::master::Call>(body);
    check::<v1::agent::Call>(body);
    check::<v1::executor::Call>(body);
    check::<v0::scheduler::Call>(body);
    check::<internal::ReregisterSlaveMessage>(body);
    check::<internal::StatusUpdateMessage>(body);
});

fn check<M: Described>(body: &[u8]) {
    if wire::check::<M>(body).is_ok() {
        let message = wire::decode::<M>(body).expect("what was checked decodes");
        wire::decode::<M>(&message.encode_to_vec()).expect("our own bytes decode");
    }
}
