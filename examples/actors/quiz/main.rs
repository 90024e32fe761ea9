//! A program in several files, with a shared protocol, a generic actor and unit tests.
//!
//! A quiz room puts a question to its players, and scores their answers.
//!
//! - `player.rs` has the *protocol* `Player`: the messages that the room sends to its players.
//! - `bot.rs` and `session.rs` have two actors that implement it. The room holds both as an
//!   `ActorRef<PlayerMsg>`.
//! - `room.rs` has the room, which is generic over the store of `scores.rs`. No message mentions
//!   the store, so callers hold an `ActorRef<RoomMsg>`, and a test can replace it.
//!
//! ```sh
//! cargo run -p greenroom-examples --example quiz
//! cargo test -p greenroom-examples --example quiz
//! ```
//!
//! ```text
//! ann sees: What is 6 * 7?
//! ann sees: ann wins, and has 1 point
//! ann sees: What is 2 + 2?
//! ann sees: bot wins, and has 1 point
//! ```
//!
//! A copy needs `greenroom`, with the feature `testkit` for the tests, and `tokio`.

mod bot;
mod player;
mod room;
mod scores;
mod session;

use greenroom::prelude::*;

use crate::bot::Bot;
use crate::room::{Room, RoomCalls};
use crate::scores::MemoryScores;
use crate::session::{Session, SessionCalls};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let system = System::new("quiz");
    let room = system
        .spawn("room", || Room::new(MemoryScores::default()))
        .await?;

    let ann = system.spawn("ann", Session::default).await?;
    let bot = system.spawn("bot", || Bot { guess: 4 }).await?;
    room.join(ann.narrow()).await?;
    room.join(bot.narrow()).await?;

    for (question, solution, typed) in [("6 * 7", 42, 42), ("2 + 2", 4, 5)] {
        ann.type_answer(typed).await?;
        room.play(format!("What is {question}?"), solution)
            .await??;
    }

    let screen = ann.screen().await?;
    for line in &screen {
        println!("ann sees: {line}");
    }
    assert_eq!(screen[3], "bot wins, and has 1 point");

    system.shutdown().await?;
    Ok(())
}
