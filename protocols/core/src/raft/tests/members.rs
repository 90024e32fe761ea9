//! Members that come and go.

use std::collections::BTreeMap;
use std::sync::Arc;

use greenroom_sim::check::Access;

use super::cluster::LOG;
use super::driven::{Driven, at};
use super::trouble::trouble;
use super::*;

/// Ids of changes begin here.
const CHANGES: u64 = 1 << 40;

impl Cluster {
    /// Asks the leader for other members.
    fn change(&mut self, id: u64, members: BTreeMap<ReplicaId, Duty>) {
        if let (Some(leader), Ok(members)) = (self.leader(), Configuration::new(members)) {
            let id = CHANGES + id;
            self.input(leader, Input::Change { id, members });
        }
    }

    /// Wants a node to have another duty, or somebody else to lead.
    fn operate(&mut self, draw: u64) {
        let Some(leader) = self.leader().and_then(|node| self.raft(node)) else {
            return;
        };
        let members = leader.configuration().members();
        let mut members: BTreeMap<_, _> = members.map(|(id, duty)| (id.clone(), duty)).collect();
        let node = self.nodes[(draw / 8) as usize % self.nodes.len()];
        let Some(replica) = self.raft(node).map(|raft| raft.id().clone()) else {
            return;
        };
        let voters = members.values().filter(|duty| duty.votes());
        let voters = voters.count();
        match (members.get(&replica), draw % 8) {
            (_, 0) => {
                let leader = self.leader().expect("there is one");
                return self.input(leader, Input::Transfer(replica));
            }
            // Once a witness, always a witness.
            (None, _) if node == NodeId(4) => drop(members.insert(replica, Duty::Witness)),
            (None, 1) => drop(members.insert(replica, Duty::Newcomer)),
            (None, _) => drop(members.insert(replica, Duty::Learner)),
            (Some(Duty::Learner), _) => drop(members.insert(replica, Duty::Voter)),
            (Some(Duty::Voter), 2) if voters > 1 => drop(members.insert(replica, Duty::Learner)),
            (Some(_), 3 | 4) if voters > 1 => drop(members.remove(&replica)),
            // All others give up their votes at once.
            (Some(Duty::Voter), 5) => {
                let others = members.iter_mut().filter(|(id, _)| **id != replica);
                let others = others.filter(|(_, duty)| **duty == Duty::Voter);
                others.for_each(|(_, duty)| *duty = Duty::Learner);
            }
            _ => return,
        }
        self.change(draw, members);
    }
}

/// A witness that leads two voters while the members change to these.
fn leading_witness(after: [(u32, Duty); 2]) -> Driven {
    let members = |members: &[(u32, Duty)]| {
        let members = members
            .iter()
            .map(|(node, duty)| (replica(*node, 1), *duty));
        Configuration::new(members).expect("there are some")
    };
    let before = members(&[(0, Duty::Witness), (1, Duty::Voter), (2, Duty::Voter)]);
    let mut saved = Saved::found(LOG, replica(0, 1), before.clone());
    saved.ballot.term = 1;
    saved.entries = vec![Arc::new(Entry {
        position: at(1, 1),
        bytes: 0,
        payload: Payload::Configuration(before.toward(members(&after))),
    })];
    let mut leader = Driven::with(saved);
    leader.lose_patience();
    (1..3).for_each(|from| leader.say(from, 1, Statement::PreVoteGranted(1)));
    (1..3).for_each(|from| leader.promise(from, 2, Promise::Vote));
    leader
}

/// It has applied nothing, and would answer as if the log were empty.
#[test]
fn witness_that_is_taken_out_while_it_leads_answers_nobody() {
    let mut leader = leading_witness([(1, Duty::Voter), (2, Duty::Voter)]);
    (1..3).for_each(|from| leader.promise(from, 2, Promise::Appended(2)));
    assert_eq!(leader.raft.configuration().duty(&replica(0, 1)), None);
    assert_eq!(leader.refusal(Input::Read(1)), Refusal::NotLeader(None));
}

/// The other one may lack entries that are gone, and a witness has no snapshot for it.
#[test]
fn witness_hands_over_to_a_voter_that_goes_if_that_has_all() {
    let mut leader = leading_witness([(1, Duty::Learner), (2, Duty::Voter)]);
    leader.outputs();
    leader.promise(1, 2, Promise::Appended(2));
    let lead = Body::Statement(Statement::TimeoutNow(1));
    assert!(leader.said().contains(&("n1".to_owned(), lead)));
}

#[test]
fn leader_that_is_taken_out_hands_over_once_that_is_committed() {
    let mut leader = Driven::leading(3);
    leader.promise(1, 1, Promise::Appended(1));
    let members = [1, 2].map(|node| (replica(node, 1), Duty::Voter));
    let members = Configuration::new(members).expect("there are some");
    leader.input(Input::Change { id: 1, members });
    let lead = Body::Statement(Statement::TimeoutNow(1));
    for (index, hands_over) in [(2, false), (3, true)] {
        leader.outputs();
        (1..3).for_each(|from| leader.promise(from, 1, Promise::Appended(index)));
        let is_told = leader.said().iter().any(|(_, body)| *body == lead);
        assert_eq!(is_told, hands_over, "with entry {index}");
    }
}

/// The other one needs its vote, and has not the entry without which it gets none.
#[test]
fn leader_that_is_taken_out_campaigns_until_that_is_committed() {
    for (stored, campaigns) in [(2, true), (3, false)] {
        let mut leader = Driven::leading(2);
        leader.promise(1, 1, Promise::Appended(1));
        let members = Configuration::new([(replica(1, 1), Duty::Voter)]).expect("there is one");
        leader.input(Input::Change { id: 1, members });
        (2..=stored).for_each(|index| leader.promise(1, 1, Promise::Appended(index)));
        leader.outputs();
        while leader.now < ms(10_000) {
            leader.wait();
        }
        let asks = |(_, body): &_| matches!(body, Body::Statement(Statement::PreVote { .. }));
        assert_eq!(
            leader.said().iter().any(asks),
            campaigns,
            "with entry {stored}"
        );
    }
}

#[test]
fn members_come_and_go_whatever_goes_wrong() {
    let mix = Mix::new(5, ms(20_000))
        .with(3, |draw| Fault::Crash(draw.node()))
        .with(3, |draw| Fault::Pause(draw.node()))
        .with(3, |draw| Fault::Partition(draw.side()))
        .with(2, |draw| Fault::OneWay(draw.side()))
        .with(2, |draw| Fault::Bridge(draw.node(), draw.side()))
        .with(1, |draw| Fault::TornWrite(draw.node()))
        .with(2, |draw| {
            Fault::SlowDisk(draw.node(), draw.time(ms(0)..ms(500)))
        })
        .with(2, |draw| {
            Fault::ClockDrift(draw.node(), draw.number(-500..500))
        });
    let settings = Settings {
        lease_reads: true,
        ..Settings::default()
    };
    let counts = for_schedules(0..60, &mix, |seed, faults| {
        let mut cluster = Cluster::new(seed, 3, &settings);
        cluster.add(None, settings.clone());
        cluster.add(None, settings.clone());
        trouble(seed, faults, cluster, |cluster, round| {
            if round % 3 == 0 {
                let draw = (seed * 1_000 + round).wrapping_mul(0x9e37_79b9_7f4a_7c15);
                cluster.operate(draw >> 40);
            }
        })
    });
    counts.require([("answered", 3_000), ("change", 600)]);
}

fn with_fourth(duty: Option<Duty>) -> BTreeMap<ReplicaId, Duty> {
    let three = (0..3).map(|node| (replica(node, 1), Duty::Voter));
    let fourth = duty.map(|duty| (replica(3, 1), duty));
    three.chain(fourth).collect()
}

#[test]
fn newcomer_votes_once_it_has_caught_up_though_much_is_written_and_a_learner_never_does() {
    for_seeds(0..10, |seed| {
        // Before a snapshot has come in such parts, there are two later ones.
        let settings = Settings {
            batch: 20,
            ..Settings::default()
        };
        let mut cluster = Cluster::new(seed, 3, &settings);
        cluster.add(None, settings);
        cluster.run(ms(5_000));
        for number in 0..300 {
            if number == 50 {
                cluster.change(0, with_fourth(Some(Duty::Newcomer)));
            }
            let leader = cluster.leader().expect("all is well");
            cluster.call(leader, &Access::Write(number));
            cluster.run(ms(20));
        }
        let last = |node| cluster.raft(node).expect("it is up").last().index;
        assert!(last(NodeId(3)) > 200, "it follows, however much is written");
        let duty = |cluster: &Cluster| {
            let leader = cluster.leader().and_then(|node| cluster.raft(node));
            leader?.configuration().duty(&replica(3, 1))
        };
        cluster.run(ms(1_000));
        assert_eq!(duty(&cluster), Some(Duty::Voter));
        cluster.change(1, with_fourth(Some(Duty::Learner)));
        cluster.run(ms(5_000));
        assert_eq!(duty(&cluster), Some(Duty::Learner));
    });
}

#[test]
fn who_was_taken_out_while_it_was_away_is_told_and_can_be_taken_in_again() {
    for_seeds(0..10, |seed| {
        let mut cluster = Cluster::new(seed, 4, &Settings::default());
        cluster.run(ms(5_000));
        cluster.world.inject(Fault::Crash(NodeId(3)));
        // It may have led.
        cluster.run(ms(10_000));
        cluster.change(0, with_fourth(None));
        cluster.run(ms(1_000));
        cluster.world.lift(&Fault::Crash(NodeId(3)));
        cluster.run(ms(20_000));
        cluster.counts.require([("taken out", 1)]);
        cluster.change(1, with_fourth(Some(Duty::Newcomer)));
        cluster.run(ms(5_000));
        let fourth = cluster.raft(NodeId(3)).expect("it is up");
        assert_eq!(fourth.configuration().duty(fourth.id()), Some(Duty::Voter));
    });
}
