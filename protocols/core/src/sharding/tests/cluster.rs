//! A simulated sharded cluster with a modeled replicated log.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use greenroom_sim::{Fault, Link, NodeId, World};

use super::peer::{Event, LEADER_CANDIDATES, MemberId, OwnedShard, Peer, PeerInput, hosts};
use super::*;

pub(super) const SHARDS: u32 = 12;

pub(super) fn test_config() -> ShardingConfig {
    ShardingConfig {
        shard_count: SHARDS,
        lease_duration: Duration::from_secs(3),
        ..ShardingConfig::default()
    }
}

/// The shards that a node believes it owns, and the latest time its lease can expire.
type Claim = (BTreeSet<OwnedShard>, Duration);

pub(super) struct Cluster {
    pub(super) world: World<Peer>,
    /// The committed state of the log.
    pub(super) shard_map: ShardMap<MemberId>,
    /// The leader, its epoch, and the time before which no other leader is elected.
    leader: (NodeId, u64, Duration),
    claims: BTreeMap<NodeId, Claim>,
    /// Proposals that are not committed yet, each with its commit time and proposer.
    proposed: Vec<(Duration, NodeId, ShardMapCommand<MemberId>)>,
    /// The number of proposed lease durations and assignments. Each kind cycles through the delays.
    proposal_counts: [usize; 2],
    pub(super) assignment_count: u64,
    /// The lease duration with which a node restarts, unless it is that of [`test_config`].
    lease_durations: Rc<RefCell<BTreeMap<NodeId, Duration>>>,
}

impl Cluster {
    pub(super) fn new(seed: u64, nodes: u32, loss: f64) -> Self {
        let link = Link::datagram(ms(1)..ms(20)).loss(loss).duplicates(loss);
        let mut world = World::new(seed, link);
        let lease_durations = Rc::<RefCell<BTreeMap<NodeId, Duration>>>::default();
        for _ in 0..nodes {
            let durations = Rc::clone(&lease_durations);
            world.add(move |boot| {
                let mut config = test_config();
                if let Some(duration) = durations.borrow().get(&boot.node) {
                    config.lease_duration = *duration;
                }
                Peer::open(&boot, config)
            });
        }

        Self {
            world,
            shard_map: ShardMap::default(),
            leader: (NodeId(0), 0, Duration::ZERO),
            claims: BTreeMap::new(),
            proposed: Vec::new(),
            proposal_counts: [0; 2],
            assignment_count: 0,
            lease_durations,
        }
    }

    /// Makes the next assignment commit in 50 ms, however many there have been.
    pub(super) const fn commit_next_assignment_quickly(&mut self) {
        self.proposal_counts[1] = 1;
    }

    /// Restarts `node` with another lease duration.
    pub(super) fn restart_with_lease(&mut self, node: NodeId, duration: Duration) {
        self.lease_durations.borrow_mut().insert(node, duration);
        self.world.inject(Fault::Crash(node));
        self.world.clear(&Fault::Crash(node));
        self.claims.remove(&node);
    }

    /// Runs the simulation for `duration`. Whenever there is no leader, elects one for
    /// `term_length`.
    pub(super) fn run(&mut self, duration: Duration, term_length: Duration) {
        let end = self.world.now() + duration;
        while self.world.now() < end {
            if self.world.now() >= self.leader.2 {
                self.elect(term_length);
            }

            let claims = &mut self.claims;
            self.world.run_with_check(ms(10), |world, node| {
                let peer = world.node(node);
                let remaining = peer.region.lease_expiry().saturating_sub(peer.now);
                // Allow for the slowest clock.
                let expiry = world.now() + remaining.mul_f64(1.001);
                claims.insert(node, (peer.owned_shards(), expiry));
            });

            self.commit();
            self.check_leases_are_recorded();
        }
    }

    fn elect(&mut self, term_length: Duration) {
        let now = self.world.now();
        let node = NodeId((self.leader.0.0 + 1) % LEADER_CANDIDATES);
        let epoch = self
            .shard_map
            .apply(ShardMapCommand::ClaimCoordinator)
            .expect("claims always succeed");

        // Add a margin, since the leader's clock may be behind by the end of its term.
        self.leader = (node, epoch, now + term_length + ms(50));
        let lead = PeerInput::BecomeLeader(now + term_length, epoch, self.shard_map.clone());
        self.world.input(node, lead);
    }

    /// Commits proposals after a delay, unless a newer coordinator has claimed the shard map.
    fn commit(&mut self) {
        let now = self.world.now();
        for (at, node, Event::Propose(command)) in self.world.take_events() {
            let is_assignment = matches!(command, ShardMapCommand::Assign(..));
            let count = &mut self.proposal_counts[usize::from(is_assignment)];
            let commit_delay = ms([5, 50, 1_000, 5_000][*count % 4]);
            *count += 1;
            self.proposed.push((at + commit_delay, node, command));
        }

        let due = self.proposed.extract_if(.., |(at, ..)| *at <= now);
        for (_, node, command) in due.collect::<Vec<_>>() {
            if self.shard_map.apply(command.clone()).is_err() {
                continue;
            }

            let committed = match command {
                ShardMapCommand::Assign(epoch, shards) => {
                    self.assignment_count += 1;
                    self.check_no_double_owner(&shards);
                    let mut targets = shards.iter();
                    assert!(
                        targets
                            .all(|(name, shards)| shards.values().all(|(to, _)| hosts(*to, name))),
                        "expected only hosts of each type in {shards:?}"
                    );

                    PeerInput::Assigned(epoch)
                }
                ShardMapCommand::RecordLease(epoch, _) => PeerInput::LeaseRecorded(epoch),
                other => panic!("a coordinator does not propose {other:?}"),
            };

            self.world.input(node, committed);
        }
    }

    /// Checks that no node still believes it owns a shard that was just reassigned.
    fn check_no_double_owner(&self, assigned: &BTreeMap<String, BTreeMap<u32, MemberId>>) {
        let now = self.world.now();
        for (node, (owned, expiry)) in &self.claims {
            let is_up = self.world.is_up(*node);
            for (name, shard, epoch) in owned.iter().filter(|_| is_up && now < *expiry) {
                assert!(
                    !assigned
                        .get(*name)
                        .is_some_and(|shards| shards.contains_key(shard)),
                    "{node} still owns reassigned shard {name}/{shard} in epoch {epoch} at {now:?}"
                );
            }
        }
    }

    /// Checks that a coordinator that started now would wait for every node that trusts its copy of
    /// the shard owners.
    fn check_leases_are_recorded(&self) {
        let now = self.world.now();
        let recorded = self.shard_map.longest_lease();
        for (node, (_, expiry)) in &self.claims {
            let knows_owners = self.world.node(*node).region.actor_types().next().is_some();
            assert!(
                !knows_owners || *expiry <= now + recorded,
                "{node} has a lease until {expiry:?} at {now:?}, but the record is {recorded:?}"
            );
        }
    }

    /// Clears all faults and packet loss, and resets every weight and health.
    pub(super) fn heal(&mut self) {
        self.world.heal();
        let nodes: Vec<_> = self.world.nodes().map(|(node, _)| node).collect();
        for (from, to) in nodes
            .iter()
            .flat_map(|from| nodes.iter().map(move |to| (*from, *to)))
        {
            self.world.set_link(from, to, Link::datagram(ms(1)..ms(20)));
            self.world.input(from, PeerInput::SetWeight(1));
            self.world
                .input(from, PeerInput::SetHealth(Health::Healthy));
        }
    }

    /// Checks that every shard has an owner and that each node owns about its fair share of each
    /// type that it hosts.
    pub(super) fn expect_balanced(&self) {
        for name in [CART, USER] {
            let peers = || self.world.nodes().filter(|(node, _)| hosts(*node, name));
            let fair_share = f64::from(SHARDS) / peers().count() as f64;
            let mut owned_shards = BTreeSet::new();
            for (node, peer) in peers() {
                let mut owned = peer.owned_shards();
                owned.retain(|(actor_type, ..)| *actor_type == name);
                let owned_count = owned.len() as f64;
                assert!(
                    (owned_count - fair_share).abs() <= fair_share * 0.1 + 1.0,
                    "expected {node} to own its fair share of {name}, got {owned_count} shards"
                );

                owned_shards.extend(owned.into_iter().map(|(_, shard, _)| shard));
            }

            assert_eq!(
                owned_shards.len(),
                SHARDS as usize,
                "expected every shard of {name} to have an owner"
            );
        }
    }
}
