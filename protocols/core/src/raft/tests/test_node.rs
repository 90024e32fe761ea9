//! A harness that drives a single Raft replica one message at a time.

use std::sync::Arc;

use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::cluster::GROUP;
use super::*;
use crate::raft::role::Role;

/// Replica 0 with a manual clock. The test acts as its peers and its journal.
pub(super) struct TestNode {
    pub(super) raft: Raft<char>,
    pub(super) now: Duration,
    /// Whether writes are acknowledged immediately. If not, the test sends `Input::Persisted`.
    pub(super) auto_persist: bool,
    outputs: Vec<Output<char>>,
}

pub(super) fn voters(count: u32) -> Configuration {
    let members = (0..count).map(|node| (replica(node, 1), MemberKind::Voter));
    Configuration::new(members).expect("valid membership")
}

pub(super) const fn entry_id(term: u64, index: u64) -> EntryId {
    EntryId { term, index }
}

/// Creates one entry in `term` for each character of `commands`, starting at `index`.
pub(super) fn entries(term: u64, index: u64, commands: &str) -> Vec<Arc<Entry<char>>> {
    let entry = |(index, command)| Entry {
        id: entry_id(term, index),
        command_size: 1,
        payload: Payload::Command(command),
    };
    let commands = (index..).zip(commands.chars());
    commands.map(entry).map(Arc::new).collect()
}

impl TestNode {
    /// Creates a follower in a group of `count` voters, past its startup grace period.
    pub(super) fn follower(count: u32) -> Self {
        Self::from_state(PersistentState::bootstrap(
            GROUP,
            replica(0, 1),
            voters(count),
        ))
    }

    pub(super) fn from_state(state: PersistentState<char>) -> Self {
        let rng = ChaCha8Rng::seed_from_u64(7);
        let config = RaftConfig::default();
        let raft = Raft::open(ms(0), GROUP, state, config, rng).expect("valid state and config");
        Self {
            raft,
            now: ms(500),
            auto_persist: true,
            outputs: Vec::new(),
        }
    }

    /// Creates the leader of a group of `count` voters. Its log contains only the no-op entry.
    pub(super) fn leader(count: u32) -> Self {
        let mut node = Self::follower(count);
        node.run_until_pre_candidate();

        for from in 1..count {
            node.receive_immediate(from, 0, ImmediateMessage::PreVoteGranted(1));
        }

        for from in 1..count {
            node.receive_persisted(from, 1, PersistedMessage::VoteGranted);
        }

        assert!(node.raft.is_leader());
        node
    }

    /// Advances time to the next deadline, if there is one, and handles it.
    pub(super) fn fire_timeout(&mut self) {
        if let Some(deadline) = self.raft.poll_timeout() {
            self.now = deadline;
            self.raft.handle_timeout(deadline);
            self.drain_outputs();
        }
    }

    /// Advances time until the replica starts a pre-vote.
    pub(super) fn run_until_pre_candidate(&mut self) {
        while !matches!(self.raft.role, Role::PreCandidate(_)) {
            self.fire_timeout();
        }
    }

    pub(super) fn input(&mut self, input: Input<char>) {
        self.raft.handle(self.now, input);
        self.drain_outputs();
    }

    fn drain_outputs(&mut self) {
        while let Some(output) = self.raft.poll_output() {
            if let Output::Persist(write) = &output
                && self.auto_persist
            {
                self.raft.handle(self.now, Input::Persisted(write.seq));
            }
            self.outputs.push(output);
        }
    }

    fn receive(&mut self, from: u32, term: u64, body: Body<char>) {
        let message = Message {
            group: GROUP,
            from: replica(from, 1),
            to: replica(0, 1),
            term,
            body,
        };
        self.input(Input::Received(message));
    }

    pub(super) fn receive_immediate(
        &mut self,
        from: u32,
        term: u64,
        message: ImmediateMessage<char>,
    ) {
        self.receive(from, term, Body::Immediate(message));
    }

    pub(super) fn receive_persisted(&mut self, from: u32, term: u64, message: PersistedMessage) {
        self.receive(from, term, Body::AfterPersist(message));
    }

    /// Delivers an `AppendEntries` with one entry per character of `commands`, following `prev`.
    pub(super) fn receive_append(&mut self, from: u32, term: u64, prev: EntryId, commands: &str) {
        self.receive_immediate(
            from,
            term,
            ImmediateMessage::AppendEntries {
                prev,
                entries: entries(term, prev.index + 1, commands),
                leader_commit: 0,
            },
        );
    }

    pub(super) fn propose(&mut self, id: u64, command: char) {
        let size = 1;
        self.input(Input::Propose { id, size, command });
    }

    /// Drains and returns the outputs collected so far.
    pub(super) fn take_outputs(&mut self) -> Vec<Output<char>> {
        std::mem::take(&mut self.outputs)
    }

    /// Drains the outputs and returns the recipient's node name and the body of each message.
    pub(super) fn take_sent(&mut self) -> Vec<(String, Body<char>)> {
        let sent = self
            .take_outputs()
            .into_iter()
            .filter_map(|output| match output {
                Output::Send(message) => Some((message.to.node.to_string(), message.body)),
                _ => None,
            });
        sent.collect()
    }

    /// Handles `input` and returns the reason why it was refused. Panics if it was not.
    pub(super) fn expect_refused(&mut self, input: Input<char>) -> RequestError {
        self.take_outputs();
        self.input(input);

        let error = self
            .take_outputs()
            .into_iter()
            .find_map(|output| match output {
                Output::Refused { reason, .. } => Some(reason),
                _ => None,
            });
        error.expect("the request is refused")
    }
}
