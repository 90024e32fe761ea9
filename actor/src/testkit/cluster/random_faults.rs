//! Random fault injection for a test cluster.

use std::time::Duration;

use futures::future::{join, join_all};
use greenroom_sim::Link;
use tokio::time::{Instant, sleep_until};

use super::test_cluster::TestCluster;

/// The maximum duration of a fault, and of the gap between two faults. Most are much shorter, but
/// about one in three exceeds the time after which an unreachable node is declared down.
const MAX_FAULT_DURATION: Duration = Duration::from_secs(20);

impl TestCluster {
    /// Injects random faults for `duration`, determined by the seed, and then heals them.
    ///
    /// Connections between any two nodes are reset, delayed, stalled, or blocked in one or both
    /// directions. Each node in `killable` is repeatedly paused and resumed, or killed and
    /// restarted. The future completes when all of these nodes are running again.
    ///
    /// Run it concurrently with the test: `tokio::join!(cluster.inject_random_faults(..), ..)`.
    ///
    /// # Panics
    ///
    /// Panics if `killable` names an unknown node, or a node fails to restart.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the current faults in place. See [`heal_all`](Self::heal_all).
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

    /// Injects one fault at a time between `a` and `b` until `deadline`.
    async fn inject_link_faults(&self, a: &str, b: &str, deadline: Instant) {
        while self.sleep_random(deadline).await {
            match self.random_below(5) {
                0 => self.reset_connections(a, b),
                1 => self.block(a, b),
                2 => self.block(b, a),
                3 => self.partition(a, b),
                _ => {
                    let slow = Link::stream(Duration::ZERO..Duration::from_millis(300))
                        .stalls(0.05, Duration::ZERO..Duration::from_secs(3));
                    self.set_link(a, b, slow.clone());
                    self.set_link(b, a, slow);
                }
            }

            self.sleep_random(deadline).await;
            self.heal(a, b);
        }
    }

    /// Repeatedly pauses or kills the node `name` until `deadline`.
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

    /// Sleeps for a random time, but not past `deadline`. Returns `false` if the deadline was
    /// reached.
    async fn sleep_random(&self, deadline: Instant) -> bool {
        let fraction = self.random_below(1_000) as f64 / 1_000.0;
        let duration = MAX_FAULT_DURATION.mul_f64(fraction * fraction);
        sleep_until(deadline.min(Instant::now() + duration)).await;
        Instant::now() < deadline
    }
}
