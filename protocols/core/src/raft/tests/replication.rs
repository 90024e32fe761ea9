//! Log replication tests: probing, pipelining and batching.

use std::sync::Arc;

use super::cluster::GROUP;
use super::test_node::{TestNode, entries, voters};
use super::*;

/// hashicorp/raft#79: the leader probed a divergent follower one entry at a time.
#[test]
fn log_divergence_is_found_with_one_probe_per_term() {
    let node_with_log = |term, log: Vec<Vec<Arc<Entry<char>>>>| {
        let mut state = PersistentState::bootstrap(GROUP, replica(0, 1), voters(3));
        state.hard_state.term = term;
        state.entries = log.into_iter().flatten().collect();
        TestNode::from_state(state)
    };

    let long = "x".repeat(200);
    let mut leader = node_with_log(
        5,
        vec![
            entries(1, 1, "abc"),
            entries(3, 4, &long),
            entries(5, 204, &long),
        ],
    );

    let mut follower = node_with_log(
        4,
        vec![
            entries(1, 1, "abc"),
            entries(2, 4, &long),
            entries(4, 204, &long),
        ],
    );

    leader.run_until_pre_candidate();
    for from in 1..3 {
        leader.receive_immediate(from, 5, ImmediateMessage::PreVoteGranted(1));
    }

    for from in 1..3 {
        leader.receive_persisted(from, 6, PersistedMessage::VoteGranted);
    }

    assert!(leader.raft.is_leader());
    let mut probes = 0;
    while probes < 100 {
        let sent = leader.take_sent().into_iter();
        let mut appends = sent.filter_map(|(to, body)| match body {
            Body::Immediate(append @ ImmediateMessage::AppendEntries { .. }) if to == "n1" => {
                Some(append)
            }
            _ => None,
        });

        probes += 1;
        let Some(append) = appends.next_back() else {
            leader.fire_timeout();
            continue;
        };

        follower.take_sent();
        follower.receive_immediate(1, 6, append);

        let response = follower
            .take_sent()
            .into_iter()
            .find_map(|(_, body)| match body {
                Body::Immediate(rejection @ ImmediateMessage::AppendRejected { .. }) => {
                    Some(rejection)
                }
                _ => None,
            });

        match response {
            Some(rejection) => leader.receive_immediate(1, 6, rejection),
            None => break,
        }
    }

    assert_eq!(follower.raft.last_entry_id().term, 6);
    assert!(probes <= 5, "expected at most 5 probes, got {probes}");
}

#[test]
fn appends_are_pipelined_up_to_inflight_limit() {
    let mut leader = TestNode::leader(3);
    leader.receive_persisted(1, 1, PersistedMessage::AppendAccepted(1));
    leader.take_sent();
    (0..6).for_each(|id| leader.propose(id, 'a'));

    let appends = leader.take_sent().into_iter().filter(|(to, body)| {
        to == "n1"
            && matches!(
                body,
                Body::Immediate(ImmediateMessage::AppendEntries { .. })
            )
    });
    assert_eq!(appends.count(), RaftConfig::default().max_inflight_msgs);
}

impl TestNode {
    /// Drains the outputs and returns the recipient and entry count of each `AppendEntries`.
    fn take_append_sizes(&mut self) -> Vec<(String, usize)> {
        let sent = self.take_sent().into_iter();
        let appends = sent.filter_map(|(to, body)| match body {
            Body::Immediate(ImmediateMessage::AppendEntries { entries, .. }) => {
                Some((to, entries.len()))
            }
            _ => None,
        });
        appends.collect()
    }
}

#[test]
fn write_batch_is_sent_as_one_message_before_it_is_persisted() {
    let mut leader = TestNode::leader(3);
    let to_both = |count| [("n1".to_owned(), count), ("n2".to_owned(), count)];

    for follower in [1, 2] {
        leader.receive_persisted(follower, 1, PersistedMessage::AppendAccepted(1));
    }

    leader.take_outputs();
    leader.auto_persist = false;
    leader.propose(1, 'a');
    assert_eq!(leader.take_append_sizes(), to_both(1));

    leader.propose(2, 'b');
    leader.propose(3, 'c');
    assert_eq!(leader.take_append_sizes(), []);

    let seq = leader.raft.persisted_seq() + 1;
    leader.input(Input::Persisted(seq));
    assert_eq!(leader.take_append_sizes(), to_both(2));

    // During a leadership transfer, replication does not wait for the leader's disk.
    leader.propose(4, 'd');
    assert_eq!(leader.take_append_sizes(), []);

    leader.input(Input::TransferLeader(replica(1, 1)));
    assert_eq!(leader.take_append_sizes(), to_both(1));
}
