use ractor::{Actor, ActorProcessingErr, ActorRef, ActorRuntime};
use tokio::runtime::Runtime;

use crate::{Done, Handlers, Library, tokio_with};

pub(crate) enum Message {
    Ball(u64),
    Meet(ActorRef<Message>),
}

struct Player(Done);

impl Actor for Player {
    type Msg = Message;
    /// The partner.
    type State = Option<ActorRef<Message>>;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Message>, (): ()) -> Result<Self::State, ActorProcessingErr> {
        Ok(None)
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        message: Message,
        partner: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match (message, &*partner) {
            (Message::Meet(other), _) => *partner = Some(other),
            (Message::Ball(left @ 1..), Some(partner)) => partner.cast(Message::Ball(left - 1))?,
            (Message::Ball(_), Some(_)) => self.0.send(())?,
            (Message::Ball(_), None) => {
                myself.stop(None);
                self.0.send(())?;
            }
        }
        Ok(())
    }
}

pub(crate) struct Ractor(Runtime);

impl Library for Ractor {
    type Player = ActorRef<Message>;

    fn new(n_threads: usize, _: Handlers) -> Self {
        Ractor(tokio_with(n_threads))
    }

    fn start(&self, _thread: usize, done: Done) -> ActorRef<Message> {
        let _inside = self.0.enter();
        ActorRuntime::spawn_instant(None, Player(done), ()).expect("a player").0
    }

    fn introduce(&self, player: &ActorRef<Message>, partner: ActorRef<Message>) {
        player.cast(Message::Meet(partner)).expect("it lives");
    }

    fn serve(&self, player: &ActorRef<Message>, n_hits: u64) {
        player.cast(Message::Ball(n_hits)).expect("it lives");
    }
}
