//! What has gone wrong in other systems of this kind.

use greenroom_sim::check::Access;

use super::cluster::LOG;
use super::driven::{Driven, at, entries, voters};
use super::*;

/// hashicorp/raft#695: heartbeats took a way of their own past the machine, and made a replica
/// commit what the leader did not have.
#[test]
fn heartbeat_commits_nothing_that_the_leader_has_not_sent() {
    let heartbeat = |commit| {
        Statement::Heartbeat(Heartbeat {
            round: 1,
            commit,
            matched: 0,
            matched_term: Some(0),
            revoked: 0,
        })
    };
    let mut node = Driven::among(3);
    // A leader that is gone has left three entries, and the next one has others there.
    node.append(1, 1, at(0, 0), "xyz");
    node.say(2, 2, heartbeat(3));
    assert_eq!(node.raft.commit, 0);
    node.append(2, 2, at(0, 0), "a");
    node.say(2, 2, heartbeat(3));
    assert_eq!(node.raft.commit, 1);
    // And one from the past does nothing.
    node.said();
    node.say(1, 1, heartbeat(3));
    assert_eq!(node.raft.commit, 1);
    let outdated = Body::Statement(Statement::Outdated);
    assert_eq!(node.said(), [("n1".to_owned(), outdated)]);
}

/// databendlabs/openraft#1802: who had how much was not sorted, and a minority could commit.
#[test]
fn entry_is_committed_once_a_majority_has_it_in_whatever_order_they_say_so() {
    for first in 1..5 {
        for second in (1..5).filter(|second| *second != first) {
            let mut leader = Driven::leading(5);
            (0..5).for_each(|id| leader.propose(id, 'a'));
            leader.promise(first, 1, Promise::Appended(6));
            assert_eq!(leader.raft.commit, 0, "two of five have it");
            leader.promise(second, 1, Promise::Appended(4));
            assert_eq!(leader.raft.commit, 4);
            leader.promise(first, 1, Promise::Appended(2));
            assert_eq!(leader.raft.commit, 4);
        }
    }
}

/// databendlabs/openraft#1795: what could not be read was taken for the beginning of the log.
#[test]
fn who_lacks_entries_that_are_gone_is_sent_a_snapshot_and_no_others() {
    let mut leader = Driven::leading(3);
    leader.promise(1, 1, Promise::Appended(1));
    for index in 2..5 {
        leader.propose(index, 'a');
        leader.promise(1, 1, Promise::Appended(index));
        let content = Content { length: 1, sum: 0 };
        leader.input(Input::Snapshot { index, content });
    }
    // This one has got nothing so far, and in half a second that is seen.
    for round in 1..12 {
        let received = 4;
        leader.say(1, 1, Statement::Heard { round, received });
        leader.wait();
    }
    let fetched = leader
        .outputs()
        .into_iter()
        .find_map(|output| match output {
            Output::Fetch(fetch) => Some(fetch.snapshot.last),
            _ => None,
        });
    assert_eq!(fetched, Some(at(1, 4)));
}

/// It was sent a snapshot all the same. A witness that led had none, and nobody could go on.
#[test]
fn who_has_all_that_is_gone_is_sent_what_comes_after() {
    let mut saved = Saved::found(LOG, replica(0, 1), voters(3));
    (saved.base, saved.entries) = (at(1, 3), entries(1, 4, "ab"));
    let mut leader = Driven::with(saved);
    leader.lose_patience();
    leader.say(1, 0, Statement::PreVoteGranted(1));
    leader.promise(1, 1, Promise::Vote);
    leader.outputs();
    let (prev, hint) = (at(1, 5), at(1, 3));
    leader.say(2, 1, Statement::Conflict { prev, hint });
    match &leader.said()[..] {
        [(to, Body::Statement(Statement::Append { prev, .. }))] => {
            assert_eq!((&to[..], *prev), ("n2", hint));
        }
        others => panic!("{others:?}"),
    }
}

/// databendlabs/openraft#1828: a learner that was added while it was away, and the cluster was
/// idle, never got anything.
#[test]
fn learner_that_comes_late_to_an_idle_cluster_catches_up() {
    for_seeds(0..10, |seed| {
        let settings = Settings::default();
        let mut cluster = Cluster::new(seed, 3, &settings);
        cluster.add(None, settings);
        cluster.expect_progress();
        let late = NodeId(3);
        cluster.world.inject(Fault::Partition([late].into()));
        let members = (0..3).map(|node| (replica(node, 1), Duty::Voter));
        let members = members.chain([(replica(3, 1), Duty::Learner)]);
        let members = Configuration::new(members).expect("there are some");
        let leader = cluster.leader().expect("somebody leads");
        let id = 1 << 40;
        cluster.input(leader, Input::Change { id, members });
        cluster.run(ms(60_000));
        assert_eq!(cluster.raft(late).map(|raft| raft.commit), Some(0));
        cluster.world.heal();
        // What is lost is sent again after half a second, and that can happen a few times.
        cluster.run(ms(5_000));
        let commits = [leader, late].map(|node| cluster.raft(node).map(|raft| raft.commit));
        assert_eq!(commits[0], commits[1]);
    });
}

/// databendlabs/databend#16175: a refusal that bore a later term was counted as a vote.
#[test]
fn later_term_is_no_vote() {
    let mut node = Driven::among(3);
    node.lose_patience();
    node.say(1, 0, Statement::PreVoteGranted(1));
    assert_eq!(node.raft.term(), 1);
    node.promise(1, 2, Promise::Vote);
    node.say(2, 2, Statement::Outdated);
    assert!(!node.raft.is_leader());
    assert_eq!(node.raft.term(), 2);
}

/// A vote that comes when the next election has begun.
#[test]
fn vote_of_an_earlier_term_does_not_count() {
    let mut node = Driven::among(3);
    for term in 0..2 {
        node.lose_patience();
        node.say(1, term, Statement::PreVoteGranted(term + 1));
    }
    node.promise(1, 1, Promise::Vote);
    assert!(!node.raft.is_leader());
    node.promise(1, 2, Promise::Vote);
    assert!(node.raft.is_leader());
}

/// eBay/NuRaft#531: two leaders in one term went unnoticed.
#[test]
fn second_leader_of_a_term_ends_the_replica() {
    let mut node = Driven::among(3);
    node.append(1, 1, at(0, 0), "a");
    node.outputs();
    node.append(2, 1, at(0, 0), "b");
    let failure = Failure::Contradiction(replica(2, 1));
    assert_eq!(node.outputs(), [Output::Event(Event::Fenced(failure))]);
}

/// etcd-io/etcd#20418: after a pause, a leader took the answers to an old question for those to a
/// new one, and let somebody read what was long overwritten.
#[test]
fn leader_that_was_paused_answers_no_read_by_old_heartbeats() {
    for_seeds(0..30, |seed| {
        let mut cluster = Cluster::new(seed, 3, &Settings::default());
        cluster.expect_progress();
        let old = cluster.leader().expect("somebody leads");
        // It has asked, and the answers wait for it.
        cluster.call(old, &Access::Read);
        cluster.run(ms(seed % 8));
        cluster.world.inject(Fault::Pause(old));
        cluster.run(ms(3_000));
        cluster.nodes.clone().into_iter().for_each(|node| {
            (0..8).for_each(|_| cluster.load(node, 1));
        });
        cluster.run(ms(500));
        // These wait for it too, and come after the answers.
        for _ in 0..8 {
            cluster.call(old, &Access::Read);
        }
        cluster.world.lift(&Fault::Pause(old));
        cluster.expect_progress();
        cluster.check_history();
    });
}

/// etcd-io/etcd#14140: what was said to be durable was lost with the power.
#[test]
fn nothing_is_promised_before_it_is_durable() {
    let mut node = Driven::among(3);
    node.is_durable = false;
    let (last, transfer) = (at(0, 0), None);
    node.promise(1, 1, Promise::RequestVote { last, transfer });
    node.append(1, 1, at(0, 0), "a");
    assert!(node.said().is_empty(), "neither its vote nor the entry");
    node.input(Input::Persisted(1));
    node.input(Input::Persisted(2));
    let promises = [Promise::Vote, Promise::Appended(1)];
    let promises = promises.map(|it| ("n1".to_owned(), Body::Promise(it)));
    assert_eq!(node.said(), promises);
}

/// deventlab/d-engine#381: a leader that was cut off let others read what it had.
#[test]
fn leader_without_a_majority_answers_no_read() {
    let mut leader = Driven::leading(3);
    leader.promise(1, 1, Promise::Appended(1));
    leader.input(Input::Read(9));
    assert!(!leader.outputs().contains(&Output::Readable(vec![9])));
    leader.now += Settings::default().election_max;
    leader.raft.handle_timeout(leader.now);
    leader.input(Input::Persisted(0));
    assert!(leader.outputs().contains(&Output::Unknown(vec![9])));
}

/// It may have told a leader just before its start that it follows, and that relies on it.
#[test]
fn who_has_just_begun_votes_for_nobody_and_goes_along_with_no_transfer() {
    let heartbeat = Statement::Heartbeat(Heartbeat {
        round: 1,
        commit: 0,
        matched: 0,
        matched_term: Some(0),
        revoked: 0,
    });
    let vote = |transfer| Promise::RequestVote {
        last: at(0, 0),
        transfer,
    };
    let mut node = Driven::among(3);
    let begun = Settings::default().election_min;
    node.now = begun - ms(1);
    node.promise(2, 1, vote(None));
    assert_eq!(node.raft.term(), 0);
    // From before its start: the transfer may be off since.
    node.say(1, 1, heartbeat.clone());
    node.promise(2, 2, vote(Some(1)));
    assert_eq!(node.raft.term(), 1);
    node.now = begun;
    node.say(1, 1, heartbeat);
    node.promise(2, 2, vote(Some(1)));
    assert_eq!(node.raft.term(), 2);
    let mut node = Driven::among(3);
    node.now = begun;
    node.promise(2, 1, vote(None));
    assert_eq!(node.raft.term(), 1);
}

/// A word to take over that comes late, when the old leader relies on its lease again.
#[test]
fn transfer_that_was_given_up_disturbs_nobody() {
    let mut node = Driven::among(3);
    node.append(1, 1, at(0, 0), "a");
    let heartbeat = |revoked| {
        Statement::Heartbeat(Heartbeat {
            round: 1,
            commit: 0,
            matched: 0,
            matched_term: Some(0),
            revoked,
        })
    };
    let vote = |transfer| Promise::RequestVote {
        last: at(1, 1),
        transfer,
    };
    node.promise(2, 2, vote(Some(1)));
    assert_eq!(node.raft.term(), 1, "it can't know whether that holds");
    node.say(1, 1, heartbeat(1));
    node.promise(2, 2, vote(Some(1)));
    node.say(1, 1, Statement::TimeoutNow(1));
    node.promise(2, 2, vote(None));
    assert_eq!(node.raft.term(), 1);
    node.promise(2, 2, vote(Some(2)));
    assert_eq!(node.raft.term(), 2);
}

/// Ongaro's thesis, figure 3.7: an entry of an earlier term is on a majority, and can be replaced
/// all the same.
#[test]
fn entry_of_an_earlier_term_is_not_committed_by_counting() {
    let mut saved = Saved::found(LOG, replica(0, 1), voters(5));
    saved.entries = entries(2, 1, "ab");
    saved.ballot.term = 3;
    let mut leader = Driven::with(saved);
    leader.lose_patience();
    (1..5).for_each(|from| leader.say(from, 3, Statement::PreVoteGranted(1)));
    (1..5).for_each(|from| leader.promise(from, 4, Promise::Vote));
    (1..4).for_each(|from| leader.promise(from, 4, Promise::Appended(2)));
    assert_eq!(leader.raft.commit, 0);
    (1..3).for_each(|from| leader.promise(from, 4, Promise::Appended(3)));
    assert_eq!(leader.raft.commit, 3);
}

/// A replica that could not hear the leader for a moment took the others away from it.
#[test]
fn who_hears_a_leader_neither_votes_for_another_one_nor_begins_its_term() {
    let mut node = Driven::among(3);
    node.append(1, 1, at(0, 0), "a");
    node.said();
    let (last, transfer) = (at(6, 9), None);
    node.promise(2, 7, Promise::RequestVote { last, transfer });
    assert_eq!(node.raft.term(), 1);
    let said = node.said();
    assert!(
        !said.contains(&("n2".to_owned(), Body::Promise(Promise::Vote))),
        "{said:?}"
    );
}

/// Logs of one length that differ (thesis, 3.5), to which chance seldom leads.
#[test]
fn entries_do_not_follow_one_of_another_term() {
    let mut follower = Driven::among(3);
    follower.append(1, 1, at(0, 0), "ab");
    follower.append(2, 3, at(2, 2), "c");
    assert_eq!(follower.raft.last(), at(1, 2));
    follower.append(2, 3, at(1, 1), "xy");
    assert_eq!(follower.raft.last(), at(3, 3));
}

#[test]
fn follower_halts_if_it_lacks_an_entry_that_it_acknowledged() {
    for (matched, matched_term, halts, commit) in [
        (3, Some(1), false, 3),
        (4, Some(2), true, 0),
        (4, None, true, 0),
        (3, Some(2), true, 0),
        (3, None, false, 0),
    ] {
        let mut node = Driven::among(3);
        node.append(1, 1, at(0, 0), "xyz");
        let heartbeat = Heartbeat {
            round: 1,
            commit: matched,
            matched,
            matched_term,
            revoked: 0,
        };
        node.say(2, 2, Statement::Heartbeat(heartbeat));
        let halted = Output::Event(Event::Fenced(Failure::RolledBack(matched)));
        assert_eq!(node.outputs().contains(&halted), halts, "{heartbeat:?}");
        assert_eq!(node.raft.commit, commit, "{heartbeat:?}");
    }
}
