//! The actors: rooms, which move between the servers, and the guests in them.

use greenroom::prelude::*;
use serde::{Deserialize, Serialize};

/// What a room takes along. A field that a later release adds needs `#[serde(default)]`.
#[derive(Default, Serialize, Deserialize)]
struct RoomState {
    guests: Vec<ActorRef<GuestMsg>>,
    line_count: u32,
    move_count: u32,
}

#[derive(Default)]
pub(crate) struct Room {
    state: RoomState,
}

#[actor(pub(crate), remote = "chat/room@1")]
impl Room {
    #[handoff]
    fn leave(&mut self) -> RoomState {
        std::mem::take(&mut self.state)
    }

    #[takeover]
    fn arrive(&mut self, state: RoomState) {
        self.state = state;
        self.state.move_count += 1;
    }

    #[message]
    fn enter(&mut self, guest: ActorRef<GuestMsg>) {
        if !self.state.guests.contains(&guest) {
            self.state.guests.push(guest);
        }
    }

    /// Tells the guests a line, and returns its number.
    #[message]
    async fn say(&mut self, text: String) -> u32 {
        self.state.line_count += 1;
        for guest in &self.state.guests {
            if let Err(error) = guest.hear(text.clone()).await {
                eprintln!("a guest has missed a line: {error}");
            }
        }

        self.state.line_count
    }

    #[message]
    fn move_count(&mut self) -> u32 {
        self.state.move_count
    }
}

/// A user's session.
pub(crate) struct Guest {
    room: ActorRef<RoomMsg>,
    heard: u32,
}

impl Guest {
    pub(crate) fn new(room: ActorRef<RoomMsg>) -> Self {
        Self { room, heard: 0 }
    }
}

#[actor(pub(crate), remote = "chat/guest@1")]
impl Guest {
    #[started]
    async fn enter_room(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        ctx.watch(&self.room);
        Ok(self.room.enter(ctx.myself()).await?)
    }

    /// A room forgets its guests if its server crashes.
    #[signal]
    async fn enter_again(&mut self, signal: Signal, ctx: &mut Context<Self>) -> ActorResult {
        if let Signal::StateLost { path, .. } = signal {
            eprintln!("{path} has lost its state");
            self.room.enter(ctx.myself()).await?;
        }

        Ok(())
    }

    #[message]
    fn hear(&mut self, _text: String) {
        self.heard += 1;
    }

    #[message]
    fn heard(&mut self) -> u32 {
        self.heard
    }
}
