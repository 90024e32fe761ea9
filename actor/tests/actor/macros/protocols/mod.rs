//! Protocols: traits whose messages several actor types accept.

mod forms;
mod local;
mod remote;

use greenroom::prelude::*;

#[actor(remote = "tests/player@2", upgrade_from(OldPlayerMsg), derive(Debug))]
trait Player {
    fn notify(&mut self, text: String);

    #[message(idempotent)]
    async fn heard(&mut self, ctx: &mut Context<Self>) -> Vec<String>;

    #[message(local)]
    fn tick(&mut self) {}
}

#[actor(remote = "tests/player@1")]
#[allow(dead_code, reason = "only its messages are used")]
trait OldPlayer {
    fn say(&mut self, text: String);
}

impl From<OldPlayerMsg> for PlayerMsg {
    fn from(OldPlayerMsg::Say(text): OldPlayerMsg) -> Self {
        Self::Notify(text)
    }
}

/// A protocol that could be remote, but that a session keeps to its own node.
#[actor(remote = "tests/admin@1", derive(Debug))]
trait Admin {
    fn crash(&mut self) -> ActorResult;
}

#[derive(Default)]
struct Session(Vec<String>);

#[actor(
    remote = "tests/session@1",
    accepts(PlayerMsg, local(AdminMsg)),
    derive(Debug)
)]
impl Session {
    #[message]
    fn input(&mut self, text: String) {
        self.0.push(text);
    }

    #[message]
    fn as_player(&self, ctx: &mut Context<Self>) -> ActorRef<PlayerMsg> {
        ctx.myself().narrow()
    }

    #[message]
    fn is_myself(&self, player: ActorRef<PlayerMsg>, ctx: &mut Context<Self>) -> bool {
        player == ctx.myself().narrow()
    }

    #[message]
    fn check_admin(&self, _admin: ActorRef<AdminMsg>) -> bool {
        true
    }

    #[message]
    fn echo(&self, player: ActorRef<PlayerMsg>) -> ActorRef<PlayerMsg> {
        player
    }
}

/// The implementations are in another module than the actor and the traits.
mod session {
    use greenroom::prelude::*;

    use super::{Admin, Player, Session};

    #[actor]
    impl Player for Session {
        fn notify(&mut self, text: String) {
            self.0.push(text);
        }

        async fn heard(&mut self, _ctx: &mut Context<Self>) -> Vec<String> {
            tokio::task::yield_now().await;
            self.0.clone()
        }
    }

    #[actor]
    impl Admin for Session {
        fn crash(&mut self) -> ActorResult {
            Err(Failure::message("crashed on request"))
        }
    }
}

/// A generic actor that is remote, and declares neither `Send` nor `'static`.
struct Bot<N>(N);

#[actor(remote = "tests/bot@1", accepts(PlayerMsg))]
impl<N: ToString> Bot<N> {}

#[actor]
impl<N: ToString> Player for Bot<N> {
    fn notify(&mut self, _text: String) {}

    async fn heard(&mut self, ctx: &mut Context<Self>) -> Vec<String> {
        vec![format!("{} {}", ctx.path().name(), self.0.to_string())]
    }
}

/// An actor that records the terminations of the actors that it watches.
#[derive(Default)]
struct Watcher(Vec<greenroom::ActorId>);

#[actor]
impl Watcher {
    /// Watches `session`, and then watches or unwatches `player`.
    #[message]
    fn follow(
        &mut self,
        session: ActorRef<SessionMsg>,
        player: ActorRef<PlayerMsg>,
        then: Then,
        ctx: &mut Context<Self>,
    ) -> usize {
        ctx.watch(&session);
        match then {
            Then::Watch => ctx.watch(&player),
            Then::Unwatch => ctx.unwatch(&player),
        }
        self.0.len()
    }

    #[message]
    fn seen(&self) -> Vec<greenroom::ActorId> {
        self.0.clone()
    }

    #[signal]
    fn on_signal(&mut self, signal: Signal) {
        if let Signal::Terminated(terminated) = signal {
            self.0.push(terminated.id);
        }
    }
}

#[derive(Clone, Copy)]
enum Then {
    Watch,
    Unwatch,
}

/// Checks that `session` and `player` are one actor for a watcher in `system`. Stops `original`.
async fn assert_watched_as_one(
    system: &System,
    original: &ActorRef<SessionMsg>,
    session: ActorRef<SessionMsg>,
    player: ActorRef<PlayerMsg>,
) {
    let twice = system
        .spawn("twice", Watcher::default)
        .await
        .expect("it starts");
    let canceled = system
        .spawn("canceled", Watcher::default)
        .await
        .expect("it starts");
    for (watcher, then) in [(&twice, Then::Watch), (&canceled, Then::Unwatch)] {
        let followed = watcher.follow(session.clone(), player.clone(), then);
        assert_eq!(followed.await.expect("it replies"), 0);
    }

    original.stop();
    session.terminated().await;
    player.terminated().await;

    assert_eq!(twice.seen().await.expect("it replies"), [session.id()]);
    assert_eq!(canceled.seen().await.expect("it replies"), []);
}
