//! The room, which knows neither the types of its players nor that of its store.

use std::io;

use greenroom::prelude::*;

use crate::player::{PlayerCalls, PlayerMsg};
use crate::scores::Scores;

pub(crate) struct Room<S> {
    scores: S,
    players: Vec<ActorRef<PlayerMsg>>,
}

#[actor(pub(crate))]
impl<S: Scores> Room<S> {
    pub(crate) fn new(scores: S) -> Self {
        Self {
            scores,
            players: Vec::new(),
        }
    }

    /// Adds `player` until it terminates, and returns the number of players.
    #[message]
    fn join(&mut self, player: ActorRef<PlayerMsg>, ctx: &mut Context<Self>) -> usize {
        if !self.players.contains(&player) {
            ctx.watch(&player);
            self.players.push(player);
        }

        self.players.len()
    }

    /// Puts `question` to each player, and scores the answers.
    #[message]
    async fn play(&mut self, question: String, solution: u32) -> io::Result<()> {
        let mut results = Vec::new();
        for player in &self.players {
            // A player that fails or is too slow loses the round.
            if let Ok(Some(answer)) = player.answer(question.clone()).await
                && answer == solution
            {
                let path = player.path();
                let points = self.scores.add_point(path.name())?;
                let unit = if points == 1 { "point" } else { "points" };
                results.push(format!("{} wins, and has {points} {unit}", path.name()));
            }
        }

        for player in &self.players {
            for result in &results {
                // A player that has stopped is removed when its signal arrives.
                let _ = player.notify(result.clone()).await;
            }
        }

        Ok(())
    }

    #[signal]
    fn on_signal(&mut self, signal: Signal) {
        if let Signal::Terminated(terminated) = signal {
            self.players.retain(|player| player.id() != terminated.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use greenroom::testkit::{self, Probe, TestActor};

    use super::*;
    use crate::bot::Bot;
    use crate::scores::MemoryScores;

    struct FullDisk;

    impl Scores for FullDisk {
        fn add_point(&mut self, _name: &str) -> io::Result<u32> {
            Err(io::ErrorKind::StorageFull.into())
        }
    }

    /// Starts a room. Its type does not depend on the store.
    async fn start<S: Scores + Send + 'static>(
        system: &System,
        make_scores: fn() -> S,
    ) -> ActorRef<RoomMsg> {
        let room = system.spawn("room", move || Room::new(make_scores()));
        room.await.expect("the room starts")
    }

    #[test]
    fn failure_of_the_store_reaches_the_caller() {
        testkit::run(1, async |system| {
            let room = start(&system, || FullDisk).await;
            let bot = system.spawn("bot", || Bot { guess: 4 }).await.unwrap();
            room.join(bot.narrow()).await.unwrap();

            let played = room.play("2 + 2".to_owned(), 4).await.unwrap();
            assert_eq!(played.unwrap_err().kind(), io::ErrorKind::StorageFull);
        });
    }

    #[test]
    fn player_is_in_the_room_once_and_until_it_terminates() {
        testkit::run(1, async |system| {
            let mut room = TestActor::new(&system, Room::new(MemoryScores::default()));

            // A probe can stand for any actor of a protocol.
            let probe = Probe::<PlayerMsg>::start(&system, "probe").await;
            let player = probe.actor_ref();

            let (state, ctx) = room.parts();
            assert_eq!(state.join(player.clone(), ctx), 1);
            assert_eq!(state.join(player.clone(), ctx), 1);

            player.stop();
            room.run(player.terminated()).await;
            assert!(room.state().players.is_empty());
        });
    }
}
