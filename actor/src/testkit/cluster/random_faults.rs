//! Faults at random: what a cluster has to stand.

use std::time::Duration;

use futures::future::{join, join_all};
use greenroom_sim::Link;
use tokio::time::{Instant, sleep_until};

use super::test_cluster::TestCluster;

/// The longest that a fault lasts, and the longest between two: each is most often much shorter,
/// and one in three is longer than a node may be away before it is lost.
const MAX_FAULT_DURATION: Duration = Duration::from_secs(20);

impl TestCluster {
    /// Lets faults happen for a time, by the seed, and makes everything good at its end: streams
    /// between any two nodes are cut, delayed, stalled or blocked in one direction or both; of the
    /// nodes that are named here, each is paused or killed and started again, several times. It
    /// ends when all of them are up.
    ///
    /// It goes on beside the test, in `tokio::join!(cluster.storm(..), ..)`.
    ///
    /// # Panics
    ///
    /// When no node has such a name, or one can't be started again.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it leaves everything as it is then: see [`heal_all`](Self::heal_all).
    pub async fn inject_random_faults(&self, duration: Duration, killable: &[&str]) {
        let deadline = Instant::now() + duration;
        let names = self.names();
        let pairs = names.iter().enumerate().flat_map(|(index, name)| {
            let others = names[..index].iter();
            others.map(move |other| self.inject_link_faults(other, name, deadline))
        });
        let nodes = killable
            .iter()
            .map(|name| self.inject_node_faults(name, deadline));
        join(join_all(pairs), join_all(nodes)).await;
    }

    /// Lets one thing after the other happen between two nodes.
    async fn inject_link_faults(&self, a: &str, b: &str, deadline: Instant) {
        while self.sleep_random(deadline).await {
            match self.random_below(5) {
                0 => self.reset_connections(a, b),
                1 => self.block(a, b),
                2 => self.block(b, a),
                3 => self.partition(a, b),
                _ => {
                    let slow = Link::stream(Duration::ZERO..Duration::from_millis(300));
                    let slow = slow.stalls(0.05, Duration::ZERO..Duration::from_secs(3));
                    self.set_link(a, b, slow.clone());
                    self.set_link(b, a, slow);
                }
            }
            self.sleep_random(deadline).await;
            self.heal(a, b);
        }
    }

    /// Lets one thing after the other happen to a node.
    async fn inject_node_faults(&self, name: &str, deadline: Instant) {
        while self.sleep_random(deadline).await {
            if self.random_below(2) == 0 {
                self.pause(name);
                self.sleep_random(deadline).await;
                self.resume(name);
            } else {
                self.kill(name);
                self.sleep_random(deadline).await;
                self.restart(name).await;
            }
        }
    }

    /// Lets some time pass; false once it is over.
    async fn sleep_random(&self, deadline: Instant) -> bool {
        let fraction = self.random_below(1_000) as f64 / 1_000.0;
        let duration = MAX_FAULT_DURATION.mul_f64(fraction * fraction);
        sleep_until(deadline.min(Instant::now() + duration)).await;
        Instant::now() < deadline
    }
}
