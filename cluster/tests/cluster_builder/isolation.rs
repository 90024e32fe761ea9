//! A quiet user next to a busy one.

use std::time::Duration;

use futures::future::{join, join_all};
use greenroom_cluster::Cluster;
use tokio::time::sleep;

use crate::shop::{CounterCalls, CounterMsg, Deployment, add, counters, start};

const SECOND: Duration = Duration::from_secs(1);

async fn single_node() -> Cluster {
    let builder = Deployment::default().builder("n1");
    start(builder.voters([("n1", "n1:7000")])).await
}

#[tokio::test(start_paused = true)]
async fn holder_keeps_its_lock_while_others_are_used() {
    let node = single_node().await;
    let (ttl, report) = (60 * SECOND, node.lock("report").await.unwrap());
    let job = report.run(ttl, async |_| sleep(ttl).await);
    let user = async |user: u32| {
        let lock = node.lock(&format!("user-{user}")).await.unwrap();
        sleep(2 * SECOND).await;
        for _ in 0..101 {
            lock.run(ttl, async |_| ()).await.unwrap();
        }
    };
    assert_eq!(join(job, join_all((0..100).map(user))).await.0, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn busy_sender_does_not_delay_the_outbox_messages_of_others() {
    let node = single_node().await;
    let counters = counters(&node).await;
    let relay = node.outbox_relay("counters", &counters, CounterMsg::Receive);
    relay.await.unwrap();
    let send = async |from: &str, to: &str| {
        let sender = counters.get(&from.to_owned()).unwrap();
        sender.forward(to.to_owned(), 1).await.unwrap();
    };
    add(&counters, "bob", 0).await;
    // One quiet sender sorts before the busy one, and one after it.
    for (count, quiet) in [(1, "ann"), (2, "zoe")] {
        for round in 0..20 {
            send("mia", "shop").await;
            if round == 10 {
                send(quiet, "bob").await;
            }
            sleep(SECOND / 20).await;
        }
        assert_eq!(add(&counters, "bob", 0).await, count, "from {quiet}");
    }
}
