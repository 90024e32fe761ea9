//! `greenroom drain`.

use anyhow::{Result, ensure};
use clap::Args;
use greenroom::unstable::admin::NodeStatus;
use reqwest::Method;
use tokio::time::{Instant, sleep};

use crate::client::{Connection, POLL_INTERVAL};
use crate::output::Output;

#[derive(Args)]
pub(crate) struct Drain {
    /// The name of the node
    node: String,
    /// Let the node become ready and receive shards again, as a restart does
    #[arg(long)]
    undo: bool,
}

/// The numbers of shards and of leaderships that have yet to arrive at another node.
struct Remaining {
    shards: usize,
    leaderships: usize,
}

impl Remaining {
    fn of(status: &NodeStatus) -> Self {
        // A log without a leader counts too, because no other node has taken it over yet.
        let led = status
            .logs
            .values()
            .filter(|log| log.is_embedded)
            .filter(|log| {
                log.leader
                    .as_ref()
                    .is_none_or(|leader| *leader == status.node)
            });

        Self {
            shards: status.shards,
            leaderships: led.count(),
        }
    }

    const fn total(&self) -> usize {
        self.shards + self.leaderships
    }
}

impl Drain {
    pub(crate) async fn run(self, connection: &Connection, output: &Output) -> Result<()> {
        let client = connection.client()?;
        let node = self.node.as_str();
        let path = ["nodes", node, "drain"];

        if self.undo {
            let status: NodeStatus = client.call(Method::DELETE, &path, &[]).await?;
            return output.print(&status, || format!("{node} is no longer drained"));
        }

        let deadline = Instant::now() + connection.timeout;
        let total = Remaining::of(&client.call(Method::PUT, &path, &[]).await?).total();
        let bar = output.progress(String::new(), Some(total as u64));

        loop {
            let status: NodeStatus = client.get(&["nodes", node, "status"]).await?;
            ensure!(
                status.is_draining,
                "{node} was restarted, or the drain was undone"
            );

            let remaining = Remaining::of(&status);
            if remaining.total() == 0 {
                break;
            }

            let left = format!(
                "{} shards and {} leaderships have not moved",
                remaining.shards, remaining.leaderships
            );
            ensure!(
                Instant::now() < deadline,
                "timed out while {left}; {node} keeps draining, so check the other nodes and \
                 repeat the command, or use --undo"
            );

            bar.set_position(total.saturating_sub(remaining.total()) as u64);
            bar.set_message(left);
            sleep(POLL_INTERVAL).await;
        }

        drop(bar);

        // The previous status may have collected the singletons just before the last transfer.
        let status: NodeStatus = client.get(&["nodes", node, "status"]).await?;
        let logs = status.led_logs().map(|(name, _)| name.as_str());
        let singletons = status
            .singletons
            .iter()
            .filter(|(_, host)| host.as_deref() == Some(node))
            .map(|(name, _)| &**name);

        let kept: Vec<_> = logs.chain(singletons).collect();
        if !kept.is_empty() {
            output.warn(&format!(
                "{node} still leads {}; either no other node can lead it, or it is a Kubernetes \
                 Lease, which takes up to half of `kubernetes.lease_duration` to move",
                kept.join(", ")
            ));
        }

        output.print(&status, || format!("{node} is drained"))
    }
}
