//! The repair of replicas whose state machine is damaged.

use greenroom_support::effort;

use super::fault_injection::run_with_faults;
use super::*;
use crate::raft::follower_progress::{FollowerState, Progress};

const DAMAGED: Integrity = Integrity::Damaged { wants_repair: true };

impl Cluster {
    pub(super) fn damaged(&self) -> usize {
        let is_damaged = |node: &&NodeId| self.world.node(**node).is_damaged;
        self.nodes.iter().filter(is_damaged).count()
    }

    /// Returns whether the data would survive damage to `node`: another replica is intact, and can
    /// catch up without the snapshot of a damaged one.
    fn can_lose(&self, node: NodeId) -> bool {
        let raft = |node: &NodeId| Some(&self.world.node(*node).replica.as_ref()?.0);
        let (lost, intact): (Vec<&NodeId>, Vec<_>) = self
            .nodes
            .iter()
            .partition(|other| **other == node || self.world.node(**other).is_damaged);
        let needed = lost.into_iter().filter_map(raft).map(Raft::snapshot_index);
        let stored = intact.into_iter().filter_map(raft);
        stored
            .map(|raft| raft.commit_index.min(raft.persisted_index()))
            .max()
            >= needed.max()
    }
}

#[test]
fn repairs_lose_no_entry_under_random_faults() {
    // A lost disk could take the only intact state, and so could damage that a pause has delayed.
    let mix = FaultMix::new(3, ms(20_000))
        .with(4, |sampler| Fault::Crash(sampler.node()))
        .with(3, |sampler| Fault::Partition(sampler.partition_side()))
        .with(3, |sampler| Fault::Clog(sampler.node(), sampler.node()))
        .with(3, |sampler| Fault::Custom("idle", sampler.node()))
        .with(2, |sampler| Fault::Custom("burst", sampler.node()));

    let coverage = for_schedules(effort::seeds(0..60), &mix, |seed, faults| {
        let config = RaftConfig {
            max_size_per_msg: if seed % 2 == 0 { 50 } else { 1 << 18 },
            max_inflight_writes: if seed % 8 < 4 { 1 } else { 2 },
            ..RaftConfig::default()
        };
        let cluster = match seed % 4 / 2 {
            0 => Cluster::new(seed, 3, &config),
            _ => Cluster::with_connections(seed, 3, &config),
        };

        run_with_faults(seed, faults, cluster, |cluster, round| {
            let node = NodeId(((seed + round / 7) % 3) as u32);
            if round % 11 == 5 && cluster.can_lose(node) {
                cluster.coverage.add("damage", 1);
                if cluster.leader() == Some(node) {
                    cluster.coverage.add("damaged leader", 1);
                }

                let integrity = [Integrity::Lost, DAMAGED][(seed / 8 + round / 33) as usize % 2];
                cluster.input(node, Input::SetIntegrity(integrity));
            }
        })
    });

    if effort::IS_FULL {
        let runs = coverage["run"];
        coverage.require([
            ("answered", 30 * runs),
            ("damage", 8 * runs),
            ("damaged leader", runs),
            ("snapshot", 5 * runs),
        ]);
    }
}

/// The damaged voter must acknowledge the entry at which its snapshot is taken.
#[test]
fn idle_log_is_repaired_while_the_third_voter_is_down() {
    for_seeds(effort::seeds(0..20), |seed| {
        let mut cluster = Cluster::new(seed, 3, &RaftConfig::default());
        cluster.run(ms(5_000));
        let leader = cluster.leader().expect("a healthy cluster has a leader");
        cluster.generate_load(leader, seed % 7);
        cluster.run(ms(1_000));
        cluster
            .world
            .inject(Fault::Crash(NodeId((leader.0 + 2) % 3)));

        let damaged = NodeId((leader.0 + seed as u32 % 2) % 3);
        let integrity = [Integrity::Lost, DAMAGED][seed as usize / 2 % 2];
        cluster.input(damaged, Input::SetIntegrity(integrity));
        assert_eq!(cluster.damaged(), 1);

        // If the network loses a leadership transfer, the next one follows after 6 s.
        cluster.run(ms(15_000));
        assert_eq!(cluster.damaged(), 0);
        assert_ne!(cluster.leader(), Some(damaged));

        cluster.world.heal();
        cluster.expect_progress();
        cluster.check_linearizable();
    });
}

#[test]
fn log_stays_available_while_no_voter_can_be_repaired() {
    for_seeds(0..20, |seed| {
        let mut cluster = Cluster::new(seed, 3, &RaftConfig::default());
        cluster.run(ms(5_000));

        // Either no voter is intact, or the damaged ones have no room for a snapshot.
        let wants_repair = seed % 2 == 0;
        for node in cluster
            .nodes
            .clone()
            .into_iter()
            .skip(usize::from(!wants_repair))
        {
            cluster.input(
                node,
                Input::SetIntegrity(Integrity::Damaged { wants_repair }),
            );
        }

        cluster.run(ms(5_000));
        let leader = cluster.leader().expect("there is a leader");
        let completed = cluster.completed;
        cluster.generate_load(leader, 10);
        cluster.run(ms(2_000));
        assert_eq!(cluster.completed, completed + 10);
        assert_eq!(cluster.damaged(), 2 + usize::from(wants_repair));

        for raft in cluster.nodes.iter().filter_map(|node| cluster.raft(*node)) {
            assert_eq!(raft.applied_index, raft.last_entry_id().index);
        }
    });
}

#[test]
fn damaged_follower_keeps_a_bounded_log_in_memory() {
    let mut follower = test_node::TestNode::follower(3);
    follower.raft.config.max_uncommitted_size = 1_000;
    follower.input(Input::SetIntegrity(Integrity::Lost));

    let append = |follower: &mut test_node::TestNode, leader_commit| {
        let prev = follower.raft.last_entry_id();
        let entries = test_node::entries(1, prev.index + 1, "a");
        let message = ImmediateMessage::AppendEntries {
            prev,
            entries,
            leader_commit,
        };
        follower.receive_immediate(1, 1, message);

        follower.raft.last_entry_id() != prev
    };
    assert!((0..1_000).any(|commit| !append(&mut follower, commit)));

    // A new leader may need this follower to commit anything.
    assert!(append(&mut follower, 0));
}

/// A stalled repair makes the leader probe a follower that has all entries.
#[test]
fn lost_probe_without_entries_is_repeated() {
    let mut progress = Progress::new(1);
    progress.handle_append_accepted(5);
    progress.become_probe(5);
    progress.record_sent(5);

    let state = FollowerState {
        health: Health::Healthy,
        election_timeout: ms(500),
        is_damaged: false,
        repair_index: None,
    };
    assert!((0..20).any(|round| {
        progress.handle_heartbeat_response(round, 5, state);
        progress.tick();
        progress.should_send(6, 1)
    }));
}
