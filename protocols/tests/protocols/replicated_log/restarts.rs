//! Restarts of a whole replicated log, on any durable storage.

use futures::future::join_all;
use greenroom::System;
use greenroom::remote::Node;
use greenroom_protocols::journal::Journal;
use greenroom_protocols::replicated_log::{MemberKind, ReplicatedLog, ReplicatedLogExt};

use super::support::{Command, NODES, Registers};

/// One run of a three-node cluster.
struct RunningCluster {
    systems: Vec<System>,
    logs: Vec<ReplicatedLog<Registers>>,
}

impl RunningCluster {
    /// Starts the three nodes, each on the journal that `open_journal` returns for its index.
    async fn start(open_journal: impl AsyncFn(&System, usize) -> Journal) -> Self {
        let mut systems = Vec::new();
        let mut nodes = Vec::new();
        for name in NODES {
            let system = System::new(name);
            let node = Node::builder(name, "127.0.0.1:0").start(&system).await;
            nodes.push(node.expect("the node starts"));
            systems.push(system);
        }

        let start_replica = async |index: usize| {
            let mut log = ReplicatedLog::builder(&nodes[index], "registers");
            for node in &nodes {
                let name = node.name().parse().expect("valid name");
                log = log.initial_member(name, MemberKind::Voter, node.address().to_string());
            }

            let journal = open_journal(&systems[index], index).await;
            // Takes snapshots often, so that recovery also covers them.
            let log = log.snapshot_every(20).start(&systems[index], journal).await;
            log.expect("the log starts")
        };

        let logs = join_all([0, 1, 2].map(start_replica)).await;
        Self { systems, logs }
    }

    async fn shutdown(self) {
        let shutdowns = self.systems.iter().map(System::shutdown);
        for result in join_all(shutdowns).await {
            result.expect("shutdown succeeds");
        }
    }
}

/// Asserts that acknowledged writes survive each restart of the whole cluster.
pub(crate) async fn assert_log_survives_restarts(
    open_journal: impl AsyncFn(&System, usize) -> Journal,
) {
    let mut sum = 0;
    for run in 0..3 {
        let cluster = RunningCluster::start(&open_journal).await;
        for log in &cluster.logs {
            assert_eq!(
                log.read(|state| state.value(1)).await,
                Ok(sum),
                "in run {run}"
            );
        }

        for number in 0..30 {
            sum += number;
            let log = &cluster.logs[number as usize % 3];
            assert_eq!(log.propose(&Command::Add(1, number)).await, Ok(sum));
        }

        cluster.shutdown().await;
    }
}
