//! Narrowed references within one system.

use std::collections::HashSet;

use greenroom::testkit;

use super::*;

#[test]
fn one_reference_type_reaches_every_implementation() {
    testkit::run(1, async |system| {
        let session = system.spawn("session", Session::default).await.unwrap();
        let bot = system.spawn("bot", || Bot(7)).await.unwrap();
        let players: [ActorRef<PlayerMsg>; 2] = [session.narrow(), bot.narrow()];

        // The actor's own messages and those of its protocols share one order.
        session.input("a".to_owned()).await.unwrap();
        players[0].notify("b".to_owned()).await.unwrap();
        session.notify("c".to_owned()).await.unwrap();

        assert_eq!(players[0].heard().await.unwrap(), ["a", "b", "c"]);
        assert_eq!(players[1].heard().await.unwrap(), ["bot 7"]);

        let pool = system.pool("bots", 1, || Bot('x')).await.unwrap();
        assert!(pool.heard().await.unwrap()[0].ends_with(" x"));
    });
}

#[test]
fn narrowed_reference_is_the_same_actor() {
    testkit::run(1, async |system| {
        let session = system.spawn("session", Session::default).await.unwrap();
        let other = system.spawn("other", Session::default).await.unwrap();
        let player: ActorRef<PlayerMsg> = session.narrow();
        assert_eq!(player.id(), session.id());

        let from_inside = session.as_player().await.unwrap();
        let players = [player.clone(), player.narrow(), from_inside, other.narrow()];
        assert_eq!(HashSet::from(players).len(), 2);

        assert_watched_as_one(&system, &session, session.clone(), player).await;
    });
}

#[test]
fn narrowed_reference_survives_a_restart() {
    testkit::run(1, async |system| {
        let session = system.spawn("session", Session::default).await.unwrap();
        let player: ActorRef<PlayerMsg> = session.narrow();

        player.notify("before".to_owned()).await.unwrap();
        session.narrow::<AdminMsg>().crash().await.unwrap();
        player.notify("after".to_owned()).await.unwrap();
        assert_eq!(player.heard().await.unwrap(), ["after"]);
    });
}

#[test]
fn full_mailbox_delays_a_message_or_returns_it() {
    testkit::run(1, async |system| {
        let spawn = system.spawn("session", Session::default);
        let session = spawn.mailbox(|mailbox| mailbox.capacity(1)).await.unwrap();
        let player: ActorRef<PlayerMsg> = session.narrow();

        player.notify("0".to_owned()).try_send().unwrap();
        let refused = player.notify("full".to_owned()).try_send();
        assert!(
            matches!(refused, Err(TrySendError::Full(PlayerMsg::Notify(text))) if text == "full")
        );

        for number in 1..4 {
            player.notify(number.to_string()).await.unwrap();
        }
        assert_eq!(player.heard().await.unwrap(), ["0", "1", "2", "3"]);

        player.stop();
        let refused = player.notify("late".to_owned()).await;
        assert!(
            matches!(refused, Err(SendError::Stopped(PlayerMsg::Notify(text))) if text == "late")
        );
    });
}

#[test]
fn message_of_a_protocol_is_described_by_its_method() {
    let message = SessionMsg::Player(PlayerMsg::Notify("hi".to_owned()));
    assert_eq!(Session::describe(&message), "Notify");
    assert_eq!(format!("{message:?}"), r#"Player(Notify("hi"))"#);
}
