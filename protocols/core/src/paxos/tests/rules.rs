//! Tests of the individual rules in "Paxos Made Simple".

use super::test_node::{TestNode, ballot, proposal, to_others};
use super::*;

fn prepare(round: u64, node: u8) -> Message<u8, char> {
    Message::AfterPersist(PersistedMessage::Prepare(ballot(round, node)))
}

fn accept(proposal: Proposal<u8, char>) -> Message<u8, char> {
    Message::Immediate(ImmediateMessage::Accept(proposal))
}

#[test]
fn promise_carries_last_accepted_proposal() {
    let mut node = TestNode::new();
    let sent = node.receive_persisted(1, PersistedMessage::Prepare(ballot(1, 1)));
    let empty_promise = PersistedMessage::Promise(ballot(1, 1), None);
    assert_eq!(sent, [(1, Message::AfterPersist(empty_promise))]);

    for accepted in [proposal(1, 1, 'a'), proposal(2, 2, 'b')] {
        node.receive_immediate(1, ImmediateMessage::Accept(accepted));
    }

    let sent = node.receive_persisted(1, PersistedMessage::Prepare(ballot(3, 1)));
    let last = PersistedMessage::Promise(ballot(3, 1), Some(proposal(2, 2, 'b')));
    assert_eq!(sent, [(1, Message::AfterPersist(last))]);
}

#[test]
fn proposer_adopts_value_of_highest_accepted_ballot() {
    // The node has accepted one proposal itself, and the first promise reports another.
    for (remote_round, value) in [(3, 'b'), (1, 'a')] {
        let state = AcceptorState {
            promised: Some(ballot(3, 2)),
            accepted: Some(proposal(2, 1, 'a')),
        };
        let mut node = TestNode::open(0, state);
        assert_eq!(node.input(Input::Propose('c')), to_others(&prepare(4, 0)));

        let accepted = Some(proposal(remote_round, 2, 'b'));
        let sent = node.receive_persisted(1, PersistedMessage::Promise(ballot(4, 0), accepted));
        assert_eq!(sent, to_others(&accept(proposal(4, 0, value))));
    }
}

#[test]
fn stale_ballot_is_nacked_with_the_promised_ballot() {
    let mut node = TestNode::new();
    node.receive_persisted(2, PersistedMessage::Prepare(ballot(2, 2)));
    let nack = Message::Immediate(ImmediateMessage::Nack(ballot(2, 2)));
    let sent = node.receive_persisted(1, PersistedMessage::Prepare(ballot(2, 1)));
    assert_eq!(sent, [(1, nack.clone())]);

    let sent = node.receive_immediate(1, ImmediateMessage::Accept(proposal(1, 1, 'a')));
    assert_eq!(sent, [(1, nack)]);
    assert_eq!(node.state.accepted, None);
}

#[test]
fn proposer_resends_on_timeout_and_raises_ballot_after_nack() {
    let mut node = TestNode::new();
    node.input(Input::Propose('a'));
    assert_eq!(node.fire_timeout(), to_others(&prepare(1, 0)));

    let proposed = to_others(&accept(proposal(1, 0, 'a')));
    let sent = node.receive_persisted(1, PersistedMessage::Promise(ballot(1, 0), None));
    assert_eq!(sent, proposed);
    assert_eq!(node.fire_timeout(), proposed);

    node.receive_immediate(1, ImmediateMessage::Nack(ballot(7, 1)));
    assert_eq!(node.fire_timeout(), to_others(&prepare(8, 0)));
}

#[test]
fn messages_wait_until_acceptor_state_is_persisted() {
    let mut node = TestNode::new();
    node.auto_persist = false;
    assert_eq!(node.input(Input::Propose('a')), []);
    assert_eq!(
        node.receive_persisted(1, PersistedMessage::Prepare(ballot(2, 1))),
        []
    );
    assert_eq!(
        node.receive_immediate(2, ImmediateMessage::Accept(proposal(2, 1, 'b'))),
        []
    );

    // The first write, which contains only the node's own ballot, becomes durable.
    assert_eq!(node.input(Input::Persisted), []);
    let promise = Message::AfterPersist(PersistedMessage::Promise(ballot(2, 1), None));
    let accepted = Message::AfterPersist(PersistedMessage::Accepted(ballot(2, 1)));
    let sent = node.input(Input::Persisted);
    assert_eq!(sent, [(1, promise), (2, accepted)]);
}

#[test]
fn ballot_is_not_reused_after_a_crash() {
    let mut node = TestNode::new();
    assert_eq!(node.input(Input::Propose('a')), to_others(&prepare(1, 0)));
    let mut node = TestNode::open(0, node.state);
    assert_eq!(node.input(Input::Propose('b')), to_others(&prepare(2, 0)));
}

#[test]
fn value_accepted_by_quorum_is_chosen_permanently() {
    let mut node = TestNode::new();
    node.auto_persist = false;
    node.input(Input::Propose('a'));
    node.input(Input::Persisted);

    // The node's own acceptance does not count, because it is not yet durable.
    node.receive_persisted(1, PersistedMessage::Promise(ballot(1, 0), None));
    for _ in 0..2 {
        node.receive_persisted(1, PersistedMessage::Accepted(ballot(1, 0)));
    }

    assert_eq!(node.paxos.chosen(), None);
    let chosen = Message::Immediate(ImmediateMessage::Chosen('a'));
    let sent = node.receive_persisted(2, PersistedMessage::Accepted(ballot(1, 0)));
    assert_eq!(sent, to_others(&chosen));
    assert_eq!(
        node.receive_persisted(1, PersistedMessage::Prepare(ballot(9, 1))),
        [(1, chosen)]
    );

    node.receive_immediate(1, ImmediateMessage::Chosen('b'));
    node.input(Input::Propose('c'));
    assert_eq!(node.paxos.chosen(), Some(&'a'));
    assert_eq!(node.paxos.poll_timeout(), None);
}

#[test]
fn non_member_can_propose_and_learn() {
    let mut node = TestNode::open(9, AcceptorState::default());
    node.input(Input::Propose('a'));
    node.receive_persisted(9, PersistedMessage::Promise(ballot(1, 9), None));

    let sent = node.receive_persisted(1, PersistedMessage::Promise(ballot(1, 9), None));
    assert_eq!(sent, [], "a non-member's promise must not count");

    node.receive_persisted(2, PersistedMessage::Promise(ballot(1, 9), None));
    node.receive_persisted(1, PersistedMessage::Accepted(ballot(1, 9)));
    node.receive_persisted(2, PersistedMessage::Accepted(ballot(1, 9)));
    assert_eq!(node.paxos.chosen(), Some(&'a'));
}

#[test]
fn node_at_max_ballot_stops_proposing_but_still_learns() {
    let mut node = TestNode::new();
    node.receive_persisted(1, PersistedMessage::Prepare(ballot(u64::MAX, 1)));
    assert_eq!(node.input(Input::Propose('a')), []);
    node.receive_immediate(1, ImmediateMessage::Chosen('b'));
    assert_eq!(node.paxos.chosen(), Some(&'b'));
}
