//! Functions that accept the builder of any kind of spawn.

use greenroom::prelude::*;
use greenroom::supervision::RestartType;
use greenroom::{Factory, ReusableFactory, Spawn};

struct Idle;

#[actor]
impl Idle {}

async fn start<A: Actor, F: Factory<A>>(spawn: Spawn<'_, A, F>) {
    let spawn = spawn.mailbox(|mailbox| mailbox.capacity(4));
    spawn.await.expect("the actor starts");
}

fn permanent<A: Actor, F: ReusableFactory<A>>(spawn: Spawn<'_, A, F>) -> Spawn<'_, A, F> {
    spawn.restart(RestartType::Permanent)
}

#[tokio::test]
async fn generic_function_configures_every_kind_of_spawn() {
    let system = System::new("bounds");
    let connect = || async { Ok::<_, Failure>(Idle) };

    start(system.spawn_value(Idle)).await;
    start(permanent(system.spawn("sync", || Idle))).await;
    start(permanent(system.spawn_async("async", connect))).await;
    start(permanent(system.spawn_blocking_actor("blocking", || Idle))).await;

    system.shutdown().await.unwrap();
}
