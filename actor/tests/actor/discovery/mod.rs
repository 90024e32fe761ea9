//! Actor discovery: the receptionist, topics and lookup by path.

mod group;
mod lookup;
mod random_restarts;
mod receptionist;
mod restarts;
mod topic;

use greenroom::prelude::*;

use crate::support::{Command, Harness};

pub(crate) async fn spawn_recorder(system: &System, name: &str) -> ActorRef<Command> {
    let recorder = system.spawn(name, Harness::default().recorder());
    recorder.await.expect("name is unused")
}
