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
    let grants_shards = |node| {
        outputs.iter().any(|output| match output {
            Output::Grant(to, grant) => *to == node && !grant.owners.is_empty(),
            Output::Assign(_) | Output::RecordLease(_) => false,
        })
    };
    assert!(grants_shards(0) && grants_shards(1));
}

#[test]
fn frequent_renewals_do_not_postpone_the_grant() {
    let mut coordinator = TestCoordinator::new(assigned_map(|_| 0));
    let renewals = [(0, renewal(1))];
    coordinator.renew_for(ms(100), &renewals);
    let outputs = coordinator.renew_for(ms(400), &renewals);
    assert!(matches!(outputs[..], [Output::Grant(0, _)]));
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
fn shard_is_not_reassigned_until_its_owner_has_released_it() {
    let mut coordinator = TestCoordinator::new(assigned_map(|_| 0));
    // Node 1 has joined. Neither its own report nor one for another epoch releases a shard.
    let released = |epoch| LeaseRenewal {
        released: [(CART.to_owned(), [(0, epoch)].into())].into(),
        ..renewal(1)
    };
    let outputs = coordinator.renew_for(ms(600_000), &[(0, released(0)), (1, released(1))]);
    assert!(!outputs.iter().any(is_assignment));

    let outputs = coordinator.renew_for(ms(100), &[(0, released(1)), (1, renewal(1))]);
    assert!(outputs.iter().any(is_assignment));
}

#[test]
fn expired_owner_gets_no_lease_while_its_shards_are_being_reassigned() {
    let mut coordinator = TestCoordinator::new(assigned_map(|_| 0));
    let outputs = coordinator.renew_for(ms(3_000), &[(1, renewal(1))]);
    assert!(outputs.iter().any(is_assignment));

    let is_grant = |output: &Output<u32>| matches!(output, Output::Grant(0, _));
    let outputs = coordinator.renew_for(ms(1_000), &[(0, renewal(1)), (1, renewal(1))]);
    assert!(!outputs.iter().any(is_grant));

    coordinator.0.handle(coordinator.1, Input::Assigned);
    assert!(coordinator.renew_for(ms(0), &[]).iter().any(is_grant));
}

#[test]
fn renewal_with_too_many_types_or_too_long_a_name_is_not_accepted() {
    let coordinator = TestCoordinator::new(assigned_map(|_| 0)).0;
    let accepts = |count: usize, len: usize| {
        coordinator.accepts(&LeaseRenewal {
            actor_types: (0..count).map(|index| format!("{index:0len$}")).collect(),
            ..renewal(0)
        })
    };
    assert!(accepts(1_024, 256));
    assert!(!accepts(1_025, 4));
    assert!(!accepts(1, 257));
}

#[test]
fn rejected_assignment_changes_nothing() {
    let before = assigned_map(|_| 0);
    for (name, shard) in [(USER, 0), (CART, SHARDS)] {
        let complete = (0..SHARDS).map(|shard| (shard, 1)).collect();
        let types = [
            ("a".to_owned(), complete),
            (name.to_owned(), [(shard, 1)].into()),
        ];
        let mut shard_map = before.clone();
        let result = shard_map.apply(ShardMapCommand::Assign(1, types.into()));
        assert_eq!(result, Err(ShardMapError::ShardMismatch));
        assert_eq!(shard_map, before);
    }
}

/// akka/akka-core#29185: after a network partition, the same actor ran on both sides.
#[test]
fn partitioned_nodes_lose_their_shards_to_the_majority() {
    let mut cluster = Cluster::new(1, 5, 0.0);
    cluster.run(ms(10_000), ms(60_000));
    cluster.expect_balanced();

    let isolated = [NodeId(3), NodeId(4)];
    cluster.world.inject(Fault::Partition(isolated.into()));
    cluster.run(ms(10_000), ms(60_000));

    let owned_count = |node| cluster.world.node(node).owned_shards().len();
    assert_eq!(isolated.map(owned_count), [0, 0]);

    let others = [0, 1, 2].map(|node| owned_count(NodeId(node)));
    assert_eq!(others.iter().sum::<usize>(), 2 * SHARDS as usize);

    cluster.heal();
    cluster.run(ms(10_000), ms(60_000));
    cluster.expect_balanced();
}

#[test]
fn shards_move_only_from_impaired_nodes_to_healthy_ones() {
    use crate::Health::{Healthy, Impaired, Suspect, Withdrawn};

    // Nodes 0 and 1 own the shards, and node 2 has none. The result is who must release some.
    for (healths, expected) in [
        ([Healthy, Healthy, Suspect], [false, false]),
        ([Healthy, Healthy, Healthy], [true, true]),
        ([Suspect, Healthy, Impaired], [false, false]),
        ([Impaired, Healthy, Impaired], [true, false]),
        ([Impaired, Suspect, Suspect], [false, false]),
        ([Impaired, Impaired, Impaired], [false, false]),
        ([Withdrawn, Impaired, Impaired], [true, false]),
    ] {
        let mut coordinator = TestCoordinator::new(assigned_map(|shard| shard % 2));
        let renewal = |(node, health)| {
            (
                node,
                LeaseRenewal {
                    health,
                    ..renewal(1)
                },
            )
        };

        let renewals: Vec<_> = (0..).zip(healths).map(renewal).collect();
        // Less than a lease, which the coordinator need not wait for once all owners have renewed.
        let outputs = coordinator.renew_for(ms(1_000), &renewals);
        let is_moving = |node| {
            outputs.iter().any(|output| match output {
                Output::Grant(to, grant) => *to == node && !grant.moves.is_empty(),
                _ => false,
            })
        };
        assert_eq!([0, 1].map(is_moving), expected, "{healths:?}");
    }
}

/// The grant would let a stopping leader exit with its shards, if it renews first.
#[test]
fn type_is_not_unhosted_before_all_owners_have_renewed_or_expired() {
    let mut coordinator = TestCoordinator::new(assigned_map(|shard| shard % 2));
    let leaving = LeaseRenewal {
        weight: 0,
        ..renewal(0)
    };

    let mut is_unhosted_within = |duration| {
        let outputs = coordinator.renew_for(duration, &[(0, leaving.clone())]);
        outputs.iter().any(
            |output| matches!(output, Output::Grant(_, grant) if !grant.unhosted_types.is_empty()),
        )
    };
    assert!(!is_unhosted_within(ms(100)));
    assert!(is_unhosted_within(test_config().lease_duration + ms(500)));
}

#[test]
fn node_with_mismatched_shard_count_gets_no_shards() {
    let mut coordinator = TestCoordinator::new(assigned_map(|_| 1));
    let mismatched = LeaseRenewal {
        shard_count: SHARDS + 1,
        ..renewal(0)
    };
    let lease = test_config().lease_duration;
    let outputs = coordinator.renew_for(lease * 3, &[(1, renewal(0)), (2, mismatched)]);
    let is_granted = |node: u32| {
        let mut outputs = outputs.iter();
        outputs.any(|output| matches!(output, Output::Grant(to, _) if *to == node))
    };
    assert!(is_granted(1) && !is_granted(2), "{outputs:?}");
    assert!(coordinator.0.nodes().all(|host| host.node == 1));
}
