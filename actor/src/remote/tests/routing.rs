//! Tests of the router of sharded actors, with routes and leases that are set by hand.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::{Instant, sleep};

use super::*;
use crate::remote::routing::{
    RouterConfig, ShardOwner, ShardRoute, ShardRouter, route_keyed_actors,
};

/// Routes one shard, which the node "there" owns. Returns one of its actors, and the router.
async fn route<A: Actor<Msg: RemoteMessage>>(
    TestNode { system, node }: &TestNode,
    factory: fn() -> A,
) -> (ActorRef<A::Msg>, Arc<dyn ShardRouter>) {
    let config = RouterConfig {
        shard_count: 1,
        shard_of: |_, _| 0,
        buffer_size: 16,
        handoff_timeout: ms(1_000),
        lease_duration: ms(1_000),
    };

    let actors = system.keyed_actors("sums", move |_: &u32| factory());
    let routed =
        route_keyed_actors(node, actors.mailbox(|mailbox| mailbox.capacity(1)), config).await;
    let (actors, router) = routed.expect("the actors start");

    let route = ShardRoute {
        owner: Some(ShardOwner {
            node: "there".to_owned(),
            epoch: 1,
            is_local: node.name() == "there",
        }),
        is_moving: false,
    };
    Arc::clone(&router).set_routes(vec![route], BTreeMap::new());

    Arc::clone(&router).set_lease(Instant::now() + ms(60_000));
    (actors.get(&0).expect("the key is valid"), router)
}

#[tokio::test(start_paused = true)]
async fn actor_is_reachable_after_all_its_held_messages_have_expired() {
    let mut unreachable = Vec::new();
    for (cause, lease, slow_asks) in [("no lease", ms(0), 0), ("full mailbox", ms(60_000), 2)] {
        let pair = NodePair::new().await;
        let (counter, _) = route(&pair.local, Counter::default).await;
        let (_, owner) = route(&pair.remote, Counter::default).await;
        Arc::clone(&owner).set_lease(Instant::now() + lease);

        for _ in 0..slow_asks {
            let slow = counter.ask(|reply| Msg::Slow(1_000, reply));
            assert!(slow.timeout(ms(10)).await.is_err());
        }

        assert!(counter.ask(Msg::Get).timeout(ms(100)).await.is_err());
        assert_eq!(owner.stats().buffered, 1, "{cause}");

        sleep(ms(3_000)).await;
        assert_eq!(owner.stats().buffered, 0, "{cause}");

        owner.set_lease(Instant::now() + ms(60_000));
        if let Err(error) = counter.ask(Msg::Get).await {
            unreachable.push((cause, error));
        }
    }

    assert!(unreachable.is_empty(), "{unreachable:?}");
}

#[derive(Serialize, Deserialize)]
enum DoorMsg {
    Knock,
    #[serde(skip)]
    Unlock,
}

impl RemoteMessage for DoorMsg {
    const NAME: &'static str = "tests/door@1";

    fn is_local(&self) -> bool {
        matches!(self, Self::Unlock)
    }
}

struct Door;

impl Actor for Door {
    type Msg = DoorMsg;

    async fn handle(&mut self, _: DoorMsg, _: &mut Context<Self>) -> ActorResult {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn local_message_is_refused_wherever_the_shard_is() {
    let pair = NodePair::new().await;
    for node in [&pair.local, &pair.remote] {
        let (door, _router) = route(node, || Door).await;

        let result = door.try_tell(DoorMsg::Unlock);
        assert!(matches!(result, Err(TrySendError::Unprocessable(_))));
        door.tell(DoorMsg::Knock).await.unwrap();
    }
}
