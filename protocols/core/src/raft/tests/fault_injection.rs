//! Safety and liveness of Raft under random faults.

use std::collections::BTreeSet;

use greenroom_support::effort;

use super::*;

impl Cluster {
    /// Restarts the halted replicas, as an operator would after repairing a disk.
    fn restart_halted(&mut self) {
        for node in self.nodes.clone() {
            if self.raft(node).is_some_and(Raft::is_halted) {
                self.world.inject(Fault::Crash(node));
                self.world.clear(&Fault::Crash(node));
            }
        }
    }

    /// Makes all nodes healthy. Until then, a leader can retry a transfer at any time, and its
    /// successor commits a new entry.
    fn restore_health(&mut self) {
        for node in self.nodes.clone() {
            if self
                .raft(node)
                .is_some_and(|raft| raft.health != Health::Healthy)
            {
                self.input(node, Input::SetHealth(Health::Healthy));
            }
        }
    }

    /// Runs until a voter is the leader, since the current leader may have been removed or demoted.
    /// Panics after 5 s.
    fn expect_voter_leader(&mut self) {
        let is_voter =
            |raft: &Raft<_>| raft.configuration().kind_of(raft.id()) == Some(MemberKind::Voter);
        let start = self.world.now();
        while !self
            .leader()
            .and_then(|node| self.raft(node))
            .is_some_and(is_voter)
        {
            let elapsed = self.world.now() - start;
            assert!(elapsed < ms(5_000), "no voter is leader after {elapsed:?}");
            self.run(ms(100));
        }
    }

    /// Asserts that the cluster completes requests within 5 s and that all members then converge.
    pub(super) fn expect_progress(&mut self) {
        self.restart_halted();
        let start = self.world.now();
        let before = self.completed;
        while self.completed < before + 3 {
            let elapsed = self.world.now() - start;
            assert!(elapsed < ms(5_000), "no progress after {elapsed:?}");

            for node in self.nodes.clone() {
                self.generate_load(node, 1);
            }
            self.run(ms(100));
        }

        self.expect_voter_leader();
        self.restore_health();

        // All members must converge on the same commit index.
        self.run(ms(3_000));
        let commits = self.nodes.iter().filter_map(|node| self.raft(*node));
        let leader = self.leader().and_then(|node| self.raft(node));
        let members = leader.expect("a leader is elected").configuration();
        let commits = commits.filter(|raft| members.kind_of(raft.id()).is_some());
        let commits: BTreeSet<_> = commits.map(|raft| raft.commit_index).collect();
        assert_eq!(commits.len(), 1, "{commits:?}");

        // A damaged leader must hand over first, and backs off if the network loses that transfer.
        let start = self.world.now();
        while self.damaged() > 0 {
            let elapsed = self.world.now() - start;
            assert!(elapsed < ms(12_000), "no repair after {elapsed:?}");
            self.run(ms(100));
        }
    }
}

/// Runs `cluster` under client load and `faults`, calling `on_round` every 100 ms. Then heals the
/// faults and checks progress and linearizability.
pub(super) fn run_with_faults(
    seed: u64,
    faults: &Schedule,
    mut cluster: Cluster,
    mut on_round: impl FnMut(&mut Cluster, u64),
) -> Coverage {
    cluster.world.apply_schedule(faults);
    for round in 0..200 {
        on_round(&mut cluster, round);
        let node = cluster.nodes[(seed + round) as usize % cluster.nodes.len()];

        let is_active = |name| cluster.world.active_custom(name).next().is_some();
        let calls = match (is_active("idle"), is_active("burst")) {
            (true, _) => 0,
            (_, true) => 12,
            _ => round % 5,
        };
        cluster.generate_load(node, calls);
        cluster.run(ms(100));
    }

    cluster.world.heal();
    cluster.expect_progress();
    cluster.check_linearizable();

    let mut coverage = cluster.world.coverage();
    coverage += cluster.coverage;
    coverage.add("answered", cluster.completed);
    coverage
}

#[test]
fn committed_entries_are_never_lost_under_random_faults() {
    for (voters, seeds) in [(3, 60), (5, 30), (4, 20)] {
        let mix = FaultMix::all(voters, ms(20_000))
            .with(4, |sampler| {
                Fault::ConnectionReset(sampler.node(), sampler.node())
            })
            .with(2, |sampler| Fault::Custom("idle", sampler.node()))
            .with(2, |sampler| Fault::Custom("burst", sampler.node()));

        let coverage = for_schedules(effort::seeds(0..seeds), &mix, |seed, faults| {
            let config = RaftConfig {
                // Even seeds split snapshots into many chunks and send one entry per message.
                max_size_per_msg: if seed % 2 == 0 { 50 } else { 1 << 18 },
                max_inflight_writes: if seed % 8 < 4 { 1 } else { 2 },
                // A third of the seeds throttle whenever a follower is behind.
                max_follower_lag: Some(if seed % 3 == 0 { 0 } else { 8 << 20 }),
                ..RaftConfig::default()
            };

            // Every other pair of seeds uses ordered connections instead of datagrams.
            let mut cluster = match seed % 4 / 2 {
                0 => Cluster::new(seed, voters, &config),
                _ => Cluster::with_connections(seed, voters, &config),
            };

            // Leases are not guaranteed when clocks jump.
            cluster.leases = None;

            // A fifth of the seeds keep changing the health of the nodes.
            run_with_faults(seed, faults, cluster, |cluster, round| {
                let healths = [Health::Withdrawn, Health::Impaired, Health::Healthy];
                if seed % 5 == 4 && round % 7 == 0 {
                    let node = NodeId(((seed + round) % u64::from(voters)) as u32);
                    let health = healths[(round / 21 + round / 7) as usize % healths.len()];
                    cluster.input(node, Input::SetHealth(health));
                }
            })
        });

        if effort::IS_FULL {
            let runs = coverage["run"];
            coverage.require([
                ("answered", 50 * runs),
                ("unknown", runs),
                ("snapshot", runs / 4),
                ("idle", runs / 2),
                ("burst", runs / 2),
                ("connection reset", runs / 4),
            ]);
        }
    }
}

#[test]
fn simulation_is_deterministic_for_a_seed() {
    let trace_hash = |seed| {
        let faults = FaultMix::all(3, ms(5_000)).sample(seed);
        let mut cluster = Cluster::new(seed, 3, &RaftConfig::default());
        cluster.world.apply_schedule(&faults);

        for round in 0..50 {
            cluster.generate_load(cluster.nodes[round % 3], 3);
            cluster.run(ms(100));
        }

        cluster.world.trace_hash()
    };
    assert_eq!(trace_hash(5), trace_hash(5));
    assert_ne!(trace_hash(5), trace_hash(6));
}

#[test]
fn lease_reads_are_linearizable_and_leases_never_overlap() {
    let mix = FaultMix::new(3, ms(20_000))
        .with(3, |sampler| Fault::Crash(sampler.node()))
        .with(6, |sampler| Fault::Pause(sampler.node()))
        .with(4, |sampler| Fault::Partition(sampler.partition_side()))
        .with(3, |sampler| Fault::OneWay(sampler.partition_side()))
        // A follower cut off from the leader requests votes from peers that can still reach it.
        .with(9, |sampler| Fault::Clog(sampler.node(), sampler.node()))
        .with(3, |sampler| {
            Fault::ClockDrift(sampler.node(), sampler.integer(-500..500))
        });

    let config = RaftConfig {
        lease_reads: true,
        ..RaftConfig::default()
    };
    let coverage = for_schedules(effort::seeds(0..60), &mix, |seed, faults| {
        let cluster = Cluster::new(seed, 3, &config);
        run_with_faults(seed, faults, cluster, |_, _| {})
    });

    if effort::IS_FULL {
        coverage.require([("answered", 3_000), ("election", 120)]);
    }
}

#[test]
fn restarted_follower_learns_commit_index_in_idle_cluster() {
    for_seeds(0..20, |seed| {
        let mut cluster = Cluster::new(seed, 3, &RaftConfig::default());
        cluster.run(ms(5_000));
        let leader = cluster.leader().expect("a healthy cluster has a leader");
        cluster.generate_load(leader, 3);
        cluster.run(ms(1_000));

        let follower = NodeId((leader.0 + 1) % 3);
        cluster.world.inject(Fault::Crash(follower));
        cluster.run(ms(10));
        cluster.world.clear(&Fault::Crash(follower));
        cluster.run(ms(1_000));

        let committed = [leader, follower].map(|node| cluster.raft(node).map(Raft::commit_index));
        assert_eq!(committed[0], committed[1]);
    });
}
