//! An actor type for tests that need only shards.

use greenroom::prelude::*;
use greenroom_protocols::sharding::Sharding;

struct Idle;

#[actor(remote = "test/idle@1")]
impl Idle {
    #[message]
    fn ping(&mut self) {}
}

/// Makes the node a host of the actor type `idle`.
pub(crate) async fn host_idle(sharding: Sharding) -> Result<Sharding, SpawnError> {
    sharding.sharded_actors("idle", |_: &u32, _| Idle).await?;
    Ok(sharding)
}
