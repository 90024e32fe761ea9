//! A node that loses the leadership while its shard coordinator starts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::remote::Node;
use greenroom::testkit::{self, MemoryNetwork};
use greenroom_protocols::Epoch;
use greenroom_protocols::replicated_log::external::{
    ExternalLogExt, LogStore, Page, Position, StoreError,
};
use greenroom_protocols::replicated_log::{GroupId, LeaderLease, ReplicatedLog};
use greenroom_protocols::sharding::Sharding;
use tokio::time::{Instant, sleep};

use crate::consistency::external::{ManualElection, Store};

const LATENCY: Duration = Duration::from_millis(100);

#[derive(Debug)]
struct SlowStore(Store);

impl LogStore for SlowStore {
    fn sync(
        &self,
        from: Position,
        entry: Option<Bytes>,
    ) -> BoxFuture<'_, Result<Page, StoreError>> {
        Box::pin(sleep(LATENCY).then(move |()| self.0.sync(from, entry)))
    }

    fn read_snapshot(&self) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        self.0.read_snapshot()
    }

    fn write_snapshot(&self, index: u64, state: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        self.0.write_snapshot(index, state)
    }
}

/// A node that still counted as the coordinator would hear from nobody, and stay unready.
#[test]
fn former_leader_is_not_the_coordinator_however_far_its_start_got() {
    for leads_for in (1..12).map(|step| LATENCY / 2 * step) {
        testkit::run(1, async |system| {
            let node = Node::builder("ann", "ann").with_network(&MemoryNetwork::default());
            let node = node.start(&system).await.unwrap();
            let lease = LeaderLease::new(Instant::now());
            let store = SlowStore(Store::new());
            let election = ManualElection(Arc::clone(&lease));
            let log = ReplicatedLog::from_store(&system, "shards", store, election, 0);
            let sharding = Sharding::builder(&node, "shop").coordinator_log(&log);
            let sharding = sharding.start(&system).await.unwrap();

            // At the clock origin, an extension would count as a renewal, which wakes nobody.
            sleep(LATENCY).await;
            lease.on_elected(Epoch::first(GroupId(1)));
            lease.extend(LATENCY + leads_for);
            sleep(Duration::from_secs(5)).await;
            assert!(!sharding.is_coordinator(), "it led for {leads_for:?}");

            lease.extend(Duration::from_secs(60));
            sleep(Duration::from_secs(5)).await;
            assert!(sharding.is_coordinator() && sharding.has_lease());
        });
    }
}
