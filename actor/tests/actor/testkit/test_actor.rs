//! Calling a handler alone, with its context and its reply.

use greenroom::prelude::*;
use greenroom::testkit::{self, TestActor};

use crate::support::{Command, Harness, secs, sleep, spec};

#[derive(Default)]
struct Room {
    players: Vec<String>,
    waiting: Vec<Reply<usize>>,
    events: Vec<&'static str>,
}

#[actor]
impl Room {
    /// Replies when the round starts.
    #[message]
    fn join(&mut self, name: String, reply: Reply<usize>, ctx: &mut Context<Self>) -> ActorResult {
        self.players.push(name);
        self.waiting.push(reply);
        Ok(ctx.set_timer("start", secs(3), RoomMsg::StartRound)?)
    }

    #[message]
    fn start_round(&mut self) {
        for reply in self.waiting.drain(..) {
            reply.send(self.players.len());
        }
    }

    #[message]
    async fn record(&mut self, event: &'static str) {
        sleep(secs(1)).await;
        self.events.push(event);
    }

    #[message]
    fn size(&self) -> usize {
        self.players.len()
    }

    #[message]
    fn close(&mut self, ctx: &mut Context<Self>) {
        ctx.stop();
    }

    #[message]
    fn fail(&mut self) -> ActorResult {
        Err("no map".into())
    }
}

#[test]
fn handler_is_called_with_a_context_and_a_reply() {
    testkit::run(1, async |system| {
        let mut room = TestActor::new(&system, Room::default());
        let (ann, ann_answer) = testkit::reply();
        let (bob, bob_answer) = testkit::reply();

        let (state, ctx) = room.parts();
        state.join("ann".to_owned(), ann, ctx).unwrap();
        state.join("bob".to_owned(), bob, ctx).unwrap();
        assert!(ctx.has_timer("start"));

        drop(bob_answer);
        assert!(state.waiting[0].is_awaited() && !state.waiting[1].is_awaited());

        assert_eq!(room.run(ann_answer).await.unwrap(), 2);
        assert_eq!(room.state().players, ["ann", "bob"]);
    });
}

#[test]
fn reply_that_is_not_sent_fails_instead_of_hanging() {
    testkit::run(1, async |_| {
        let (_kept, answer) = testkit::reply::<u8>();
        assert!(matches!(answer.await, Err(AskError::Timeout)));

        let (reply, answer) = testkit::reply::<u8>();
        drop(reply);
        assert!(matches!(answer.await, Err(AskError::NoReply)));
    });
}

#[test]
fn actor_runs_only_when_the_test_lets_it_and_then_until_it_is_idle() {
    testkit::run(1, async |system| {
        let mut room = TestActor::new(&system, Room::default());
        let address = room.actor_ref();
        let harness = Harness::default();

        let (_, ctx) = room.parts();
        let child = ctx.spawn("child", harness.factory(&spec("child")));
        let child = child.await.unwrap();
        ctx.watch_with(&child, RoomMsg::Record("watch"));
        ctx.stash(RoomMsg::Record("stash")).unwrap();
        ctx.unstash_all();
        address.record("tell").await.unwrap();
        ctx.pipe_to_self(async {}, |_| RoomMsg::Record("task"))
            .unwrap();

        sleep(secs(60)).await;
        child.stop();
        child.terminated().await;
        assert!(room.state().events.is_empty());

        room.run(async {}).await;
        assert_eq!(room.state().events, ["stash", "tell", "task", "watch"]);
        assert_eq!(room.run(address.size()).await.unwrap(), 0);
    });
}

#[test]
fn state_outlives_a_stop_and_children_do_not() {
    for is_dropped in [false, true] {
        testkit::run(1, async |system| {
            let mut room = TestActor::new(&system, Room::default());
            let address = room.actor_ref();
            let factory = Harness::default().factory(&spec("child"));
            let child: ActorRef<Command> = room.parts().1.spawn("child", factory).await.unwrap();

            if is_dropped {
                drop(room);
                assert!(matches!(address.terminated().await, StopReason::Killed));
            } else {
                address.record("last").await.unwrap();
                address.close().await.unwrap();
                let reason = room.run(address.terminated()).await;
                assert!(matches!(reason, StopReason::Finished));
                assert_eq!(room.state().events, ["last"]);
            }

            child.terminated().await;
        });
    }
}

#[test]
#[should_panic = "the actor under test failed: no map"]
fn failure_of_the_running_actor_fails_the_test() {
    testkit::run(1, async |system| {
        let mut room = TestActor::new(&system, Room::default());
        let address = room.actor_ref();
        room.run(address.fail()).await.unwrap();
    });
}
