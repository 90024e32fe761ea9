//! Regression scenarios from bugs reported in other sharding implementations.

use greenroom_sim::{Fault, NodeId};

use super::cluster::{Cluster, SHARDS, test_config};
use super::*;

/// A coordinator with integer node IDs, and its clock.
struct TestCoordinator(ShardCoordinator<u32>, Duration);

impl TestCoordinator {
    fn new(mut shard_map: ShardMap<u32>) -> Self {
        let record = ShardMapCommand::RecordLease(1, test_config().lease_duration);
        shard_map.apply(record).expect("epoch is current");
        Self(
            ShardCoordinator::new(ms(0), 1, shard_map, test_config()),
            ms(0),
        )
    }

    /// Delivers `renewals` every 100 ms for `duration` and returns the coordinator's outputs.
    fn renew_for(
        &mut self,
        duration: Duration,
        renewals: &[(u32, LeaseRenewal)],
    ) -> Vec<Output<u32>> {
        let end = self.1 + duration;
        while self.1 < end {
            self.1 += ms(100);
            for (node, renewal) in renewals {
                let renewed = Input::RenewLease(*node, renewal.clone());
                self.0.handle(self.1, renewed);
            }
        }
        std::iter::from_fn(|| self.0.poll_output()).collect()
    }
}

fn is_assignment(output: &Output<u32>) -> bool {
    matches!(output, Output::Assign(_))
}

/// akkadotnet/Akka.Management#3402: a node was granted a shard's lease before the lease was
/// persisted. The write failed, and another node acquired the lease too.
#[test]
fn shard_is_not_granted_before_assignment_commits() {
    let mut shard_map = ShardMap::default();
    shard_map
        .apply(ShardMapCommand::ClaimCoordinator)
        .expect("claims always succeed");
    let mut coordinator = TestCoordinator::new(shard_map);
    let renewals = [(0, renewal(0)), (1, renewal(0))];
    let outputs = coordinator.renew_for(ms(10_000), &renewals);
    assert_eq!(
        outputs
            .iter()
            .filter(|output| is_assignment(output))
            .count(),
        1
    );
    let mut grants = outputs.iter().filter_map(|output| match output {
        Output::Grant(_, grant) => Some(grant),
        Output::Assign(_) | Output::RecordLease(_) => None,
    });
    assert!(grants.all(|grant| grant.owners.is_empty()));

    coordinator.0.handle(coordinator.1, Input::Assigned);
    let outputs = coordinator.renew_for(ms(100), &renewals);
    let grants_shards = |output: &Output<u32>| match output {
        Output::Grant(_, grant) => !grant.owners.is_empty(),
        Output::Assign(_) | Output::RecordLease(_) => false,
    };
    assert_eq!(
        outputs
            .iter()
            .filter(|output| grants_shards(output))
            .count(),
        2
    );
}

#[test]
fn lease_is_not_granted_before_its_duration_commits() {
    let coordinator = ShardCoordinator::new(ms(0), 0, ShardMap::default(), test_config());
    let mut coordinator = TestCoordinator(coordinator, ms(0));
    let is_grant = |output: &Output<u32>| matches!(output, Output::Grant(..));
    let outputs = coordinator.renew_for(ms(10_000), &[(0, renewal(0))]);
    assert!(matches!(outputs[0], Output::RecordLease(_)));
    assert!(!outputs.iter().any(is_grant));

    coordinator.0.handle(coordinator.1, Input::LeaseRecorded);
    assert!(coordinator.renew_for(ms(0), &[]).iter().any(is_grant));
}

/// akkadotnet/akka.net#6973: a shard took longer to stop than the coordinator waited, and was
/// started on a second node while it was still running.
#[test]
fn shard_is_not_reassigned_until_its_owner_has_drained() {
    let mut shard_map = ShardMap::default();
    shard_map
        .apply(ShardMapCommand::ClaimCoordinator)
        .expect("claims always succeed");
    let owners = (0..SHARDS).map(|shard| (shard, 0)).collect();
    shard_map
        .apply(ShardMapCommand::Assign(1, owners))
        .expect("epoch is current");
    let mut coordinator = TestCoordinator::new(shard_map);
    // Node 1 has joined, and both nodes buffer messages for the shards that it will receive.
    let step = |phase| HandoffStep {
        coordinator_epoch: 1,
        seq: 1,
        phase,
    };
    let completed = |phase| LeaseRenewal {
        completed_step: Some(step(phase)),
        ..renewal(1)
    };
    let (buffered, drained) = (
        completed(HandoffPhase::Buffer),
        completed(HandoffPhase::Drain),
    );
    let outputs =
        coordinator.renew_for(ms(600_000), &[(0, buffered.clone()), (1, buffered.clone())]);
    assert!(!outputs.iter().any(is_assignment));
    let outputs = coordinator.renew_for(ms(100), &[(0, drained), (1, buffered)]);
    assert!(outputs.iter().any(is_assignment));
}

/// akka/akka-core#29185: after a network partition, the same entity ran on both sides.
#[test]
fn partitioned_nodes_lose_their_shards_to_the_majority() {
    let mut cluster = Cluster::new(1, 5, 0.0);
    cluster.run(ms(10_000), ms(60_000));
    cluster.expect_balanced();
    let isolated = [NodeId(3), NodeId(4)];
    cluster.world.inject(Fault::Partition(isolated.into()));
    cluster.run(ms(10_000), ms(60_000));
    let owned_count = |node| cluster.world.node(node).owned_shards(SHARDS).len();
    assert_eq!(isolated.map(owned_count), [0, 0]);
    let others = [0, 1, 2].map(|node| owned_count(NodeId(node)));
    assert_eq!(others.iter().sum::<usize>(), SHARDS as usize);
    cluster.heal();
    cluster.run(ms(10_000), ms(60_000));
    cluster.expect_balanced();
}
