//! A quiet user next to a busy one.

use std::time::Duration;

use futures::future::{join, join_all};
use greenroom_cluster::Cluster;
use tokio::time::sleep;

use crate::shop::{Deployment, start};

const SECOND: Duration = Duration::from_secs(1);

async fn single_node() -> Cluster {
    let builder = Deployment::default().builder("n1");
    start(builder.voters([("n1", "n1:7000")])).await
}

#[tokio::test(start_paused = true)]
async fn holder_keeps_its_lock_while_others_are_used() {
    let node = single_node().await;
    let ttl = 60 * SECOND;
    let report = node.lock("report").await.unwrap();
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
