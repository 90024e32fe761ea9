//! The order in which waiters get a lock, and what their waiting costs.

use std::time::Duration;

use futures::future::{join, join_all, pending};
use greenroom::cluster::Lock;
use greenroom::prelude::*;
use greenroom::testkit::ClusterFault::Crash;
use greenroom::testkit::Simulation;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::shop::simulation;

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(60);

fn with_lock() -> Simulation<Lock> {
    simulation(3, async |cluster: Cluster| {
        cluster.lock("import").await.expect("the node runs")
    })
}

#[test]
fn waiters_cost_nothing_and_are_served_in_order_without_a_pause() {
    with_lock().run(0..2, async |sim| {
        let order = Mutex::new(Vec::new());
        let writes_in = async |duration| {
            let before = sim.network_writes();
            sleep(duration).await;
            sim.network_writes() - before
        };

        let idle_writes = writes_in(5 * SECOND).await;
        let holder = sim.node(0).await;
        let hold = holder.run(TTL, async |_| {
            sleep(5 * SECOND).await;
            (writes_in(5 * SECOND).await, Instant::now())
        });
        let waiters = join_all((1..=60).map(async |waiter: u32| {
            sleep(SECOND / 20 * waiter).await;
            let lock = sim.node(waiter as usize % 3).await;
            let turn = lock.run(TTL, async |_| order.lock().push(waiter));
            turn.await.expect("the lock is acquired");
        }));

        let (held, _) = join(hold, waiters).await;
        let (writes, released_at) = held.unwrap();
        assert!(writes < idle_writes * 5 / 4, "{writes}, idle {idle_writes}");
        assert!(order.lock().iter().copied().eq(1..=60));

        let (with_queue, started_at) = (released_at.elapsed(), Instant::now());
        for caller in 0..60 {
            let lock = sim.node(caller % 3).await;
            lock.run(TTL, async |_| ()).await.unwrap();
        }
        let without = started_at.elapsed();

        // Each run draws other delays for its messages and writes.
        assert!(
            with_queue <= without * 11 / 10,
            "{with_queue:?} against {without:?}"
        );
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn waiters_of_a_crashed_node_delay_the_next_one_only_once() {
    with_lock().run(0..2, async |sim| {
        let lock = sim.node(0).await;
        let hold = lock.run(TTL, async |_| {
            sleep(3 * SECOND).await;
            sim.inject(Crash(1));
            sleep(3 * SECOND).await;
            Instant::now()
        });
        let doomed = join_all((0..30).map(async |_| {
            sleep(SECOND).await;
            sim.call(1, async |lock| {
                lock.run(TTL, async |_| pending::<()>().await).await
            })
            .await
        }));
        let last = async {
            sleep(2 * SECOND).await;
            sim.node(2).await.run(TTL, async |_| Instant::now()).await
        };

        let ((released_at, acquired_at), _) = join(join(hold, last), doomed).await;
        let delay = acquired_at.unwrap() - released_at.unwrap();
        assert!(delay < SECOND, "{delay:?}");
    });
}
