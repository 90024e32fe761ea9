//! Groups within one system.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::testkit::{self, Probe};
use greenroom::{GroupError, GroupEvent};

const SECOND: Duration = Duration::from_secs(1);

/// Takes a second for each message.
struct Slow;

impl Actor for Slow {
    type Msg = u32;

    async fn handle(&mut self, _: u32, _: &mut Context<Self>) -> ActorResult {
        tokio::time::sleep(SECOND).await;
        Ok(())
    }
}

async fn spawn_slow(system: &System) -> ActorRef<u32> {
    let slow = system.spawn_value(Slow).mailbox(|m| m.capacity(1));
    slow.await.expect("actor starts")
}

#[test]
fn members_are_listed_and_picked_in_turn() {
    testkit::run(1, async |system| {
        let room = || system.group::<u32>(format!("room:{}", 7)).unwrap();
        assert_eq!(room().pick(), None);

        let ann = spawn_slow(&system).await;
        let bea = spawn_slow(&system).await;
        for member in [&ann, &bea, &ann] {
            room().join(member);
        }
        assert_eq!(room().members(), [ann.clone(), bea.clone()]);
        assert!(system.group::<u32>("room:8").unwrap().members().is_empty());
        assert!(system.group::<u8>("room:7").unwrap().members().is_empty());

        let picked = [(); 3].map(|()| room().pick().unwrap());
        assert_eq!(picked, [ann.clone(), bea.clone(), ann.clone()]);

        bea.stop();
        assert_eq!(room().pick().as_ref(), Some(&ann));
        bea.terminated().await;
        room().leave(&ann);
        assert!(room().members().is_empty());
    });
}

#[test]
fn only_broadcast_waits_for_a_slow_member() {
    testkit::run(1, async |system| {
        let room = system.group("room").unwrap();
        room.join(&spawn_slow(&system).await);

        for number in 0..4 {
            assert_eq!(room.broadcast(|| number).await.delivered, 1);
        }
        assert_eq!(room.try_broadcast(|| 4).missed, 1);
        assert_eq!(system.dead_letter_counts().subscriber_full, 1);
    });
}

#[test]
fn watcher_gets_the_members_and_then_each_change() {
    testkit::run(1, async |system| {
        let room = system.group("room").unwrap();
        let ann = spawn_slow(&system).await;
        let bea = spawn_slow(&system).await;
        room.join(&ann);

        let probe = Probe::start(&system, "watcher").await;
        let watcher = probe.actor_ref();
        room.watch(&watcher);
        assert!(matches!(probe.expect().await, GroupEvent::Joined(actor) if actor == ann));

        room.join(&ann);
        room.join(&bea);
        room.leave(&ann);
        assert!(matches!(probe.expect().await, GroupEvent::Joined(actor) if actor == bea));
        assert!(matches!(probe.expect().await, GroupEvent::Left(actor) if actor == ann));

        bea.stop();
        assert!(matches!(probe.expect().await, GroupEvent::Left(actor) if actor == bea));

        room.unwatch(&watcher);
        room.join(&ann);
        probe.expect_nothing(SECOND).await;
    });
}

#[test]
fn long_name_is_refused_with_its_size() {
    let system = System::new("groups");
    assert!(system.group::<u32>("n".repeat(1_024)).is_ok());

    let refused = system.group::<u32>("n".repeat(1_025));
    assert_eq!(refused.unwrap_err(), GroupError::NameTooLong(1_025));
}
