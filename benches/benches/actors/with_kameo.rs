use kameo::actor::{Actor, ActorRef, Spawn};
use kameo::error::Infallible;
use kameo::mailbox;
use kameo::message::{Context, Message};
use tokio::runtime::Runtime;

use crate::{Done, Handlers, Library, tokio_with};

struct Ball(u64);

struct Meet(ActorRef<Player>);

pub(crate) struct Player {
    partner: Option<ActorRef<Player>>,
    done: Done,
}

impl Actor for Player {
    type Args = Done;
    type Error = Infallible;

    async fn on_start(done: Done, _: ActorRef<Self>) -> Result<Self, Infallible> {
        Ok(Player { partner: None, done })
    }
}

impl Message<Meet> for Player {
    type Reply = ();

    async fn handle(&mut self, Meet(partner): Meet, _: &mut Context<Self, ()>) {
        self.partner = Some(partner);
    }
}

impl Message<Ball> for Player {
    type Reply = ();

    async fn handle(&mut self, Ball(left): Ball, ctx: &mut Context<Self, ()>) {
        match &self.partner {
            Some(partner) if left > 0 => return partner.tell(Ball(left - 1)).try_send().expect("it lives"),
            Some(_) => {}
            None => ctx.stop(),
        }
        let _ = self.done.send(());
    }
}

pub(crate) struct Kameo(Runtime);

impl Library for Kameo {
    type Player = ActorRef<Player>;

    fn new(n_threads: usize, _: Handlers) -> Self {
        Kameo(tokio_with(n_threads))
    }

    fn start(&self, _thread: usize, done: Done) -> ActorRef<Player> {
        let _inside = self.0.enter();
        Player::spawn_with_mailbox(done, mailbox::unbounded())
    }

    fn introduce(&self, player: &ActorRef<Player>, partner: ActorRef<Player>) {
        player.tell(Meet(partner)).try_send().expect("it lives");
    }

    fn serve(&self, player: &ActorRef<Player>, n_hits: u64) {
        player.tell(Ball(n_hits)).try_send().expect("it lives");
    }
}
