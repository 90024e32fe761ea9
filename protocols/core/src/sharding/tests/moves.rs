//! Placement by actor type and the release of single shards, without network faults.

use super::cluster::{SHARDS, test_config};
use super::*;

/// A coordinator and regions whose messages arrive, and whose commands commit, without delay.
/// Shards are released only when the test says so.
struct Group {
    now: Duration,
    coordinator: ShardCoordinator<u32>,
    regions: Vec<ShardRegion<u32>>,
    /// The sequence number of each node's latest renewal.
    pending: BTreeMap<u32, u64>,
    renewal_count: usize,
}

impl Group {
    /// Starts one node for each list of actor types, and waits for the first assignment.
    fn new(nodes: &[&[&str]]) -> Self {
        let mut group = Self {
            now: ms(0),
            coordinator: ShardCoordinator::new(ms(0), 0, ShardMap::default(), test_config()),
            regions: Vec::new(),
            pending: BTreeMap::new(),
            renewal_count: 0,
        };

        for types in nodes {
            group.join(types);
        }

        group.run(ms(400));
        group
    }

    fn join(&mut self, types: &[&str]) {
        let node = self.regions.len() as u32;
        self.regions
            .push(ShardRegion::new(self.now, node, 1, test_config()));

        for name in types {
            self.input(node, RegionInput::Host((*name).to_owned()));
        }
    }

    fn input(&mut self, node: u32, input: RegionInput<u32>) {
        self.regions[node as usize].handle(self.now, input);
    }

    fn release(&mut self, node: u32, name: &str, shard: u32) {
        let epoch = self
            .epoch(node, name, shard)
            .expect("the node owns the shard");
        let actor_type = name.to_owned();
        self.input(
            node,
            RegionInput::Released {
                actor_type,
                shard,
                epoch,
            },
        );
    }

    fn replace_coordinator(&mut self) {
        let mut shard_map = self.coordinator.shard_map().clone();
        let epoch = shard_map
            .apply(ShardMapCommand::ClaimCoordinator)
            .expect("claims always succeed");
        self.coordinator = ShardCoordinator::new(self.now, epoch, shard_map, test_config());
    }

    fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.now += ms(1);
            self.step();
        }
    }

    fn step(&mut self) {
        let now = self.now;
        let is_due = |deadline: Option<Duration>| deadline.is_some_and(|at| at <= now);
        for (node, region) in (0..).zip(&mut self.regions) {
            if is_due(region.poll_timeout()) {
                region.handle_timeout(now);
            }

            while let Some(output) = region.poll_output() {
                if let RegionOutput::RenewLease(seq, renewal) = output {
                    self.renewal_count += 1;
                    self.pending.insert(node, seq);
                    self.coordinator
                        .handle(now, Input::RenewLease(node, renewal));
                }
            }
        }

        if is_due(self.coordinator.poll_timeout()) {
            self.coordinator.handle_timeout(now);
        }

        while let Some(output) = self.coordinator.poll_output() {
            match output {
                Output::Grant(to, grant) => {
                    self.input(to, RegionInput::Granted(self.pending[&to], grant))
                }
                Output::Assign(_) => self.coordinator.handle(now, Input::Assigned),
                Output::RecordLease(_) => self.coordinator.handle(now, Input::LeaseRecorded),
            }
        }
    }

    fn epoch(&self, node: u32, name: &str, shard: u32) -> Option<u64> {
        self.regions[node as usize].owned_epoch(self.now, name, shard)
    }

    fn owned(&self, node: u32, name: &str) -> Vec<u32> {
        (0..SHARDS)
            .filter(|shard| self.epoch(node, name, *shard).is_some())
            .collect()
    }

    fn moving(&self, node: u32, name: &str) -> Vec<u32> {
        let region = &self.regions[node as usize];
        (0..SHARDS)
            .filter(|shard| region.is_moving(name, *shard))
            .collect()
    }
}

#[test]
fn type_is_placed_only_on_its_hosts() {
    let mut group = Group::new(&[&[CART], &[USER], &[]]);
    let counts = |group: &Group, name| [0, 1, 2].map(|node| group.owned(node, name).len());
    assert_eq!(counts(&group, CART), [12, 0, 0]);
    assert_eq!(counts(&group, USER), [0, 12, 0]);
    assert!(group.regions[2].actor_types().eq([CART, USER]));
    assert_eq!(
        group.regions[2].live_nodes(),
        [0, 1, 2].map(|node| (node, false))
    );

    // A new type waits for further hosts.
    group.input(2, RegionInput::Host("order".to_owned()));
    group.run(ms(290));
    assert_eq!(counts(&group, "order"), [0, 0, 0]);

    group.run(ms(20));
    assert_eq!(counts(&group, "order"), [0, 0, 12]);
}

#[test]
fn shard_that_is_never_released_delays_no_other_move() {
    let mut group = Group::new(&[&[CART, USER]]);
    group.join(&[CART, USER]);
    group.run(ms(310));

    let stuck = group.moving(0, CART)[0];
    for name in [CART, USER] {
        let mut moving = group.moving(0, name);
        assert!(moving.len() >= 5);

        while let Some(shard) = moving.pop_if(|shard| (name, *shard) != (CART, stuck)) {
            group.release(0, name, shard);
            group.run(ms(5));
            assert!(group.epoch(1, name, shard).is_some());
            // Partial progress does not change which shards move.
            assert_eq!(group.moving(0, name), moving);
            assert!(group.moving(1, name).is_empty());
        }
    }

    // The pending move does not cut the long poll short: each node renews once in 300 ms.
    group.renewal_count = 0;
    group.run(ms(6_000));
    assert!(group.renewal_count <= 42, "{}", group.renewal_count);
    assert_eq!(group.moving(0, CART), [stuck]);
    assert!(group.epoch(0, CART, stuck).is_some());
}

#[test]
fn release_survives_a_coordinator_change() {
    let mut group = Group::new(&[&[CART]]);
    group.join(&[CART]);
    group.run(ms(310));

    let shard = group.moving(0, CART)[0];
    group.release(0, CART, shard);

    // The first report of the release is lost.
    group.regions[0].handle_timeout(group.now + ms(1));
    while group.regions[0].poll_output().is_some() {}
    group.replace_coordinator();

    // Once the owner has renewed, nothing waits for the previous leases.
    group.run(ms(1_500));
    assert_eq!(group.owned(1, CART), [shard]);
    assert!(group.epoch(0, CART, shard).is_none());
    assert!(!group.moving(0, CART).is_empty());
}

#[test]
fn move_is_withdrawn_when_its_target_stops_taking_shards() {
    let mut group = Group::new(&[&[CART]]);
    group.join(&[CART]);
    group.run(ms(310));

    let shard = group.moving(0, CART)[0];
    let epoch = group.epoch(0, CART, shard);
    group.input(1, RegionInput::SetWeight(0));
    group.run(ms(5));
    assert!(group.moving(0, CART).is_empty());
    assert_eq!(group.epoch(0, CART, shard), epoch);

    // A shard that is released anyway comes back in a higher epoch.
    group.release(0, CART, shard);
    assert_eq!(group.epoch(0, CART, shard), None);

    group.run(ms(310));
    assert!(group.epoch(0, CART, shard) > epoch);
    assert_eq!(group.owned(0, CART).len(), SHARDS as usize);
}

#[test]
fn last_host_of_a_type_can_leave() {
    let mut group = Group::new(&[&[CART, USER], &[CART]]);
    group.input(0, RegionInput::SetWeight(0));
    group.run(ms(310));
    assert!(group.moving(0, USER).is_empty());
    assert_eq!(group.moving(0, CART), group.owned(0, CART));

    for shard in group.moving(0, CART) {
        group.release(0, CART, shard);
    }

    assert!(!group.regions[0].can_leave(group.now));
    group.run(ms(5));
    assert!(group.regions[0].can_leave(group.now));
    assert_eq!(group.owned(0, USER).len(), SHARDS as usize);

    // It stays in the map as the owner of the users, but nobody needs to reach it.
    let is_owner = |node| group.regions[1].has_owner(|owner| *owner == node);
    assert_eq!([0, 1].map(is_owner), [false, true]);

    // A released shard stays unassigned until a node can take it.
    group.release(0, USER, 0);
    group.run(ms(1_000));
    assert_eq!([0, 1].map(|node| group.epoch(node, USER, 0)), [None, None]);

    group.input(1, RegionInput::Host(USER.to_owned()));
    group.run(ms(310));
    assert_eq!(group.owned(1, USER), [0]);
    assert!(!group.regions[0].can_leave(group.now));
}

#[test]
fn burst_of_releases_is_reported_in_one_renewal() {
    let mut group = Group::new(&[&[CART]]);
    group.renewal_count = 0;

    for shard in 0..SHARDS {
        group.release(0, CART, shard);
    }

    group.run(ms(1));
    assert_eq!(group.renewal_count, 1);
    assert_eq!(group.owned(0, CART).len(), SHARDS as usize);

    // The new epochs supersede the releases, so idle renewals are small again.
    let mut outputs = std::iter::from_fn(|| group.regions[0].poll_output());
    let renew = outputs.find(|output| matches!(output, RegionOutput::RenewLease(..)));
    assert!(matches!(renew, Some(RegionOutput::RenewLease(_, sent)) if sent == renewal(2)));
}

#[test]
fn release_of_another_epoch_is_ignored() {
    let mut region = ShardRegion::new(ms(0), 1, 1, test_config());
    region.handle(ms(0), RegionInput::Granted(1, grant(2)));

    for epoch in [1, 3] {
        let actor_type = CART.to_owned();
        let shard = 0;
        region.handle(
            ms(0),
            RegionInput::Released {
                actor_type,
                shard,
                epoch,
            },
        );
    }

    assert_eq!(region.owned_epoch(ms(0), CART, 0), Some(2));
    assert_eq!(region.poll_timeout(), Some(ms(1_000)));
}

/// The driver handles several inputs before it takes the outputs, and can stall between them.
#[test]
fn unsent_grant_does_not_answer_a_renewal_after_the_expiry() {
    let mut group = Group::new(&[&[CART], &[CART]]);
    let expiry = group.now + test_config().lease_duration;
    for (now, node) in [(group.now, 0), (expiry, 1), (expiry, 0)] {
        let input = Input::RenewLease(node, renewal(0));
        group.coordinator.handle(now, input);
    }

    let outputs = Vec::from_iter(std::iter::from_fn(|| group.coordinator.poll_output()));
    assert!(
        matches!(outputs[..], [Output::Assign(_), Output::Grant(1, _)]),
        "{outputs:?}"
    );
}

#[test]
fn node_on_probation_takes_only_the_shards_that_a_proven_one_cannot_keep() {
    let with_newcomer = |intake| {
        let mut group = Group::new(&[&[CART], &[CART]]);
        group.join(&[]);
        group.input(2, RegionInput::SetIntake(intake));
        group.input(2, RegionInput::Host(CART.to_owned()));
        group.run(ms(1_000));
        assert!(group.moving(0, CART).is_empty() && group.moving(1, CART).is_empty());
        group
    };

    for input in [
        RegionInput::SetWeight(0),
        RegionInput::SetHealth(Health::Impaired),
    ] {
        let mut group = with_newcomer(Intake::Probation);
        group.input(0, input);
        group.run(ms(400));
        assert_eq!(group.moving(0, CART), group.owned(0, CART));
        assert!(group.moving(1, CART).is_empty());

        for shard in group.moving(0, CART) {
            group.release(0, CART, shard);
        }
        group.run(ms(10));
        assert!(!group.owned(2, CART).is_empty());
    }

    for (before, node, after, moves) in [
        (Intake::Probation, 2, Intake::Open, true),
        (Intake::Probation, 0, Intake::Probation, true),
        (Intake::Closed, 2, Intake::Open, false),
    ] {
        let mut group = with_newcomer(before);
        group.input(node, RegionInput::SetIntake(after));
        group.run(ms(10));
        assert_eq!(
            !group.moving(0, CART).is_empty(),
            moves,
            "{before:?}, {after:?}"
        );
    }
}
