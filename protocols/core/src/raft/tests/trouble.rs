//! Everything that can go wrong, and what is to come of it all the same.

use std::collections::BTreeSet;

use super::*;

impl Cluster {
    /// Starts again who has stopped, as an operator would once the disk works.
    fn revive(&mut self) {
        for node in self.nodes.clone() {
            if self.raft(node).is_some_and(Raft::is_fenced) {
                self.world.inject(Fault::Crash(node));
                self.world.lift(&Fault::Crash(node));
            }
        }
    }

    /// Who has answered may be about to go. Somebody who stays has to lead soon after that.
    fn expect_handover(&mut self) {
        let stays = |raft: &Raft<_>| raft.configuration().duty(raft.id()) == Some(Duty::Voter);
        let begun = self.world.now();
        while !self
            .leader()
            .and_then(|it| self.raft(it))
            .is_some_and(stays)
        {
            let waited = self.world.now() - begun;
            assert!(waited < ms(5_000), "no voter has led for {waited:?}");
            self.run(ms(100));
        }
    }

    /// Asks here and there until something comes of it, which has to be soon.
    pub(super) fn expect_progress(&mut self) {
        self.revive();
        let (begun, before) = (self.world.now(), self.answered);
        while self.answered < before + 3 {
            let waited = self.world.now() - begun;
            assert!(waited < ms(5_000), "nothing was answered for {waited:?}");
            for node in self.nodes.clone() {
                self.load(node, 1);
            }
            self.run(ms(100));
        }
        self.expect_handover();
        // All have the same in the end.
        self.run(ms(3_000));
        let commits = self.nodes.iter().filter_map(|node| self.raft(*node));
        let leader = self.leader().and_then(|node| self.raft(node));
        let members = leader.expect("somebody leads").configuration();
        let commits = commits.filter(|raft| members.duty(raft.id()).is_some());
        let commits: BTreeSet<_> = commits.map(|raft| raft.commit).collect();
        assert_eq!(commits.len(), 1, "{commits:?}");
    }
}

/// A cluster that is used while it goes through these faults, and something is done in each tenth
/// of a second.
pub(super) fn trouble(
    seed: u64,
    faults: &Schedule,
    mut cluster: Cluster,
    mut each: impl FnMut(&mut Cluster, u64),
) -> Counts {
    cluster.world.follow(faults);
    for round in 0..200 {
        each(&mut cluster, round);
        let node = cluster.nodes[(seed + round) as usize % cluster.nodes.len()];
        let lasts = |name| cluster.world.lasting(name).next().is_some();
        let calls = match (lasts("idle"), lasts("burst")) {
            (true, _) => 0,
            (_, true) => 12,
            _ => round % 5,
        };
        cluster.load(node, calls);
        cluster.run(ms(100));
    }
    cluster.world.heal();
    cluster.expect_progress();
    cluster.check_history();
    let mut counts = cluster.world.counts();
    counts += cluster.counts;
    counts.add("answered", cluster.answered);
    counts
}

#[test]
fn nothing_that_was_committed_is_lost_whatever_goes_wrong() {
    for (voters, seeds) in [(3, 60), (5, 30), (4, 20)] {
        let mix = Mix::everything(voters, ms(20_000))
            .with(4, |draw| Fault::Cut(draw.node(), draw.node()))
            .with(2, |draw| Fault::Own("idle", draw.node()))
            .with(2, |draw| Fault::Own("burst", draw.node()));
        let counts = for_schedules(0..seeds, &mix, |seed, faults| {
            let settings = Settings {
                // Snapshots come in many parts, and entries one by one, with every other seed.
                batch: if seed % 2 == 0 { 50 } else { 1 << 18 },
                writes: if seed % 8 < 4 { 1 } else { 2 },
                ..Settings::default()
            };
            // With every other pair of seeds messages go over connections, in order.
            let mut cluster = match seed % 4 / 2 {
                0 => Cluster::new(seed, voters, &settings),
                _ => Cluster::streamed(seed, voters, &settings),
            };
            // A clock that jumps is none.
            cluster.leases = None;
            trouble(seed, faults, cluster, |_, _| {})
        });
        let runs = counts["run"];
        counts.require([
            ("answered", 50 * runs),
            ("unknown", runs),
            ("snapshot", runs / 4),
            ("idle", runs / 2),
            ("burst", runs / 2),
            ("cut", runs / 4),
        ]);
    }
}

#[test]
fn the_same_seed_is_the_same_run() {
    let trace = |seed| {
        let faults = Mix::everything(3, ms(5_000)).draw(seed);
        let mut cluster = Cluster::new(seed, 3, &Settings::default());
        cluster.world.follow(&faults);
        for round in 0..50 {
            cluster.load(cluster.nodes[round % 3], 3);
            cluster.run(ms(100));
        }
        cluster.world.trace()
    };
    assert_eq!(trace(5), trace(5));
    assert_ne!(trace(5), trace(6));
}

#[test]
fn who_reads_by_the_lease_misses_nothing_and_nobody_else_leads_meanwhile() {
    let mix = Mix::new(3, ms(20_000))
        .with(3, |draw| Fault::Crash(draw.node()))
        .with(6, |draw| Fault::Pause(draw.node()))
        .with(4, |draw| Fault::Partition(draw.side()))
        .with(3, |draw| Fault::OneWay(draw.side()))
        // Who does not hear the leader asks those who do.
        .with(9, |draw| Fault::Clog(draw.node(), draw.node()))
        .with(3, |draw| {
            Fault::ClockDrift(draw.node(), draw.number(-500..500))
        });
    let settings = Settings {
        lease_reads: true,
        ..Settings::default()
    };
    let counts = for_schedules(0..60, &mix, |seed, faults| {
        let cluster = Cluster::new(seed, 3, &settings);
        trouble(seed, faults, cluster, |_, _| {})
    });
    counts.require([("answered", 3_000), ("election", 120)]);
}

#[test]
fn who_was_restarted_knows_soon_what_is_committed_though_nothing_new_comes() {
    for_seeds(0..20, |seed| {
        let mut cluster = Cluster::new(seed, 3, &Settings::default());
        cluster.run(ms(5_000));
        let leader = cluster.leader().expect("all is well");
        cluster.load(leader, 3);
        cluster.run(ms(1_000));
        let other = NodeId((leader.0 + 1) % 3);
        cluster.world.inject(Fault::Crash(other));
        cluster.run(ms(10));
        cluster.world.lift(&Fault::Crash(other));
        cluster.run(ms(1_000));
        let committed = [leader, other].map(|node| cluster.raft(node).map(Raft::committed));
        assert_eq!(committed[0], committed[1]);
    });
}
