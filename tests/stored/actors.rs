//! The example `counter` continues from the state that a release's build of it has saved.

#[path = "../../frameworks/actors/examples/counter.rs"]
#[allow(dead_code, reason = "its `main` is not called")]
mod counter;

use mesos_actors::{ActorTypes, Cluster};
use mesos_testkit::{SOON, free_port, get, post};

use crate::fixture::{Fixture, releases};

#[test]
fn an_actor_loads_its_state_and_saves_it_again() {
    for release in releases() {
        let fixture = Fixture::unpack(&release);
        let types = counter::register(ActorTypes::new());
        let cluster =
            Cluster::in_process_with_state(types, fixture.path("counter.state")).expect("a cluster");
        let port = free_port();
        counter::start(&cluster, &format!("127.0.0.1:{port}")).expect("the actors start");

        assert_eq!(get(port, "/counters"), Some((200, fixture.read("counters.txt"))));
        assert_eq!(post(port, "/counters/visits", &[], b""), Some((200, "4\n".to_owned())));
        assert_eq!(cluster.shutdown().wait(SOON), Ok(Ok(())));
    }
}
