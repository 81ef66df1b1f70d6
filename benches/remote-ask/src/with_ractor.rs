use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use ractor_cluster::{NodeServer, NodeServerMessage, RactorClusterMessage};

use crate::{Client, TIMEOUT, eventually, tokio, tokio_client};

#[derive(RactorClusterMessage)]
enum Request {
    #[rpc]
    Increment(u64, RpcReplyPort<u64>),
}

struct Server;

impl Actor for Server {
    type Msg = Request;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, myself: ActorRef<Request>, (): ()) -> Result<(), ActorProcessingErr> {
        ractor::pg::join("servers".to_owned(), vec![myself.get_cell()]);
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<Request>,
        request: Request,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        let Request::Increment(n, reply) = request;
        Ok(reply.send(n + 1)?)
    }
}

fn node(name: &str, port: u16) -> ActorRef<NodeServerMessage> {
    let node =
        NodeServer::new(port, "cookie".to_owned(), name.to_owned(), "localhost".to_owned(), None, None);
    tokio().block_on(Actor::spawn(None, node.with_listen_addr([127, 0, 0, 1].into()), ())).expect("a node").0
}

pub(crate) fn serve(port: u16) {
    tokio().block_on(Actor::spawn(None, Server, ())).expect("a server");
    node("server", port);
}

pub(crate) fn connect(port: u16) -> Client {
    tokio()
        .block_on(ractor_cluster::client_connect(&node("client", 0), ("127.0.0.1", port)))
        .expect("a connection");
    let server: ActorRef<Request> =
        eventually(|| ractor::pg::get_members(&"servers".to_owned()).pop()).into();
    tokio_client(move |n| {
        let server = server.clone();
        async move {
            server
                .call(|reply| Request::Increment(n, reply), Some(TIMEOUT))
                .await
                .expect("sent")
                .expect("a reply")
        }
    })
}
