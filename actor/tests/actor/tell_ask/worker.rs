//! Spawns the actors that the tell and ask tests send to.

use greenroom::prelude::*;

use crate::support::{Command, Harness, settle};

pub(crate) async fn spawn(
    system: &System,
    name: &str,
    harness: &Harness,
    capacity: usize,
) -> ActorRef<Command> {
    let spawn = system.spawn(name, harness.recorder());
    spawn.mailbox(move |m| m.capacity(capacity)).await.unwrap()
}

/// Spawns a blocked actor whose mailbox is filled with `Record(1)` to `Record(capacity)`.
pub(crate) async fn spawn_full(
    system: &System,
    harness: &Harness,
    capacity: u32,
) -> ActorRef<Command> {
    let actor = spawn(system, "full", harness, capacity as usize).await;
    actor.try_tell(Command::Wait).unwrap();
    settle().await;
    (1..=capacity).for_each(|number| actor.try_tell(Command::Record(number)).unwrap());
    actor
}
