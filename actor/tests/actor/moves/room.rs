//! The sharded actor of these tests, and its watcher.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::{Signal, StopReason};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Saved {
    log: Vec<u32>,
    guests: Vec<ActorRef<GuestMsg>>,
    /// What the hooks of all instances have seen.
    history: Vec<String>,
    flaw: Option<Flaw>,
    ballast: String,
    #[serde(deserialize_with = "refuse_true")]
    is_undecodable: bool,
}

/// A reason why a state cannot move.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Flaw {
    TooLarge,
    Undecodable,
    HandoffPanics,
    TakeoverPanics,
}

fn refuse_true<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    if bool::deserialize(deserializer)? {
        return Err(serde::de::Error::custom("an unknown format"));
    }
    Ok(false)
}

#[derive(Default)]
pub(super) struct Room {
    saved: Saved,
    is_working: bool,
}

#[actor(pub(super), remote = "tests/room@1")]
impl Room {
    #[handoff]
    fn leave(&mut self) -> Saved {
        let mut saved = std::mem::take(&mut self.saved);
        match saved.flaw {
            Some(Flaw::TooLarge) => saved.ballast = "x".repeat(5 << 20),
            Some(Flaw::Undecodable) => saved.is_undecodable = true,
            Some(Flaw::HandoffPanics) => panic!("flawed hook"),
            Some(Flaw::TakeoverPanics) | None => {}
        }
        saved
    }

    #[takeover]
    fn arrive(&mut self, saved: Saved) {
        assert!(saved.flaw != Some(Flaw::TakeoverPanics), "flawed hook");
        self.saved = saved;
    }

    #[started]
    async fn greet(&mut self) {
        self.saved.history.push("started".to_owned());
        self.say("started".to_owned()).await;
    }

    #[stopped]
    fn note_reason(&mut self, reason: StopReason) {
        self.saved.history.push(reason.to_string());
    }

    /// Replies with the whole log. It is stashed while a task runs.
    #[message]
    fn append(&mut self, entry: u32, reply: Reply<Vec<u32>>, ctx: &mut Context<Self>) {
        if self.is_working {
            let stashed = ctx.stash(RoomMsg::Append(entry, reply));
            stashed.expect("the stash has room");
        } else {
            self.saved.log.push(entry);
            reply.send(self.saved.log.clone());
        }
    }

    /// Starts a task that takes `duration`.
    #[message]
    fn work(&mut self, duration: Duration, ctx: &mut Context<Self>) -> ActorResult {
        self.is_working = true;
        ctx.pipe_to_self(sleep(duration), |_| RoomMsg::Worked)?;
        Ok(())
    }

    #[message(local)]
    fn worked(&mut self, ctx: &mut Context<Self>) {
        self.saved.history.push("worked".to_owned());
        self.is_working = false;
        ctx.unstash_all();
    }

    /// Makes this instance stash all entries.
    #[message]
    fn jam(&mut self) {
        self.is_working = true;
    }

    #[message]
    fn enter(&mut self, guest: ActorRef<GuestMsg>) -> Vec<ActorRef<GuestMsg>> {
        self.saved.guests.push(guest);
        self.saved.guests.clone()
    }

    #[message]
    async fn say(&mut self, text: String) {
        for guest in &self.saved.guests {
            // The tests check what the guest has heard.
            let _ = guest.hear(text.clone()).await;
        }
    }

    #[message]
    fn spoil(&mut self, flaw: Flaw) {
        self.saved.flaw = Some(flaw);
    }

    #[message]
    fn history(&mut self) -> Vec<String> {
        self.saved.history.clone()
    }

    #[message]
    fn unload(&mut self, ctx: &mut Context<Self>) {
        ctx.passivate();
    }
}

/// An actor with the messages of a room, which does not take its state along.
#[derive(Default)]
pub(super) struct PlainRoom {
    log: Vec<u32>,
    guest: Option<ActorRef<GuestMsg>>,
    is_jammed: bool,
}

impl Actor for PlainRoom {
    type Msg = RoomMsg;

    async fn handle(&mut self, message: RoomMsg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            RoomMsg::Append(..) if self.is_jammed => ctx.stash(message).expect("it has room"),
            RoomMsg::Append(entry, reply) => {
                self.log.push(entry);
                reply.send(self.log.clone());
            }
            RoomMsg::Enter(guest, reply) => {
                self.guest = Some(guest);
                reply.send(Vec::new());
            }
            RoomMsg::Jam => self.is_jammed = true,
            _ => unreachable!("the tests send no other message"),
        }
        Ok(())
    }

    async fn stopped(&mut self, reason: StopReason, _: &mut Context<Self>) -> ActorResult {
        if let Some(guest) = &self.guest {
            guest.hear(reason.to_string()).await?;
        }
        Ok(())
    }
}

/// Records what it hears, and the signals about the rooms that it watches.
#[derive(Default)]
pub(super) struct Guest {
    heard: Vec<String>,
    watched: Vec<ActorRef<RoomMsg>>,
}

#[actor(pub(super), remote = "tests/guest@1")]
impl Guest {
    #[message]
    fn hear(&mut self, text: String) {
        self.heard.push(text);
    }

    #[message]
    fn follow(&mut self, room: ActorRef<RoomMsg>, reply: Reply<()>, ctx: &mut Context<Self>) {
        ctx.watch(&room);
        self.watched.push(room);
        reply.send(());
    }

    #[message]
    fn ignore(&mut self, room: ActorRef<RoomMsg>, ctx: &mut Context<Self>) {
        ctx.unwatch(&room);
    }

    #[message]
    fn take_heard(&mut self) -> Vec<String> {
        std::mem::take(&mut self.heard)
    }

    #[signal]
    fn note_signal(&mut self, signal: Signal) {
        self.heard.push(match signal {
            Signal::StateLost { id, path, .. } => {
                assert!(self.watched.iter().any(|room| room.id() == id));
                format!("lost {}", path.name())
            }
            other => format!("{other:?}"),
        });
    }
}
