//! The random tree of one run, and the state that its actors share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, RestartType, Strategy};
use parking_lot::Mutex;

use super::ledger::{Ledger, NodeId, Stage, Ticket};
use super::member::Msg;
use crate::random_ops::rng::SplitMix64;
use crate::support::{one_for_all, one_for_one, rest_for_one, secs, short_backoff};

/// Much longer than all work of a run without slow faults.
pub(super) const STOP_GRACE: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    Factory(RestartType),
    Value,
    Pool,
}

#[derive(Clone)]
pub(super) enum Address {
    Actor(ActorRef<Msg>),
    Pool(Pool<Msg>),
}

pub(super) struct Node {
    pub(super) parent: Option<NodeId>,
    pub(super) kind: Kind,
    /// The strategy for its children or workers.
    pub(super) strategy: Strategy,
    pub(super) capacity: usize,
}

/// What goes wrong in a handler or hook.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Error,
    Panic,
    /// It takes most of a grace period.
    Slow,
    Hang,
    Stop,
    Drain,
    Passivate,
}

impl Fault {
    pub(super) fn takes_long(self) -> bool {
        matches!(self, Self::Slow | Self::Hang)
    }
}

pub(super) struct World {
    pub(super) nodes: Vec<Node>,
    pub(super) ledger: Ledger,
    rng: Mutex<SplitMix64>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The latest actor of each node.
    actors: BTreeMap<NodeId, Address>,
    faults_left: usize,
    faults: Vec<Fault>,
    refused_insiders: Vec<String>,
}

impl World {
    pub(super) fn new(seed: u64) -> Arc<Self> {
        let mut world = Self {
            nodes: Vec::new(),
            ledger: Ledger::default(),
            rng: Mutex::new(SplitMix64::new(seed)),
            state: Mutex::default(),
        };

        for _ in 0..world.choose(&[1, 3, 5, 8]) {
            let node = world.choose_new_node();
            world.nodes.push(node);
        }

        Arc::new(world)
    }

    fn choose_new_node(&self) -> Node {
        let mut parents = vec![None];
        let supervisors =
            (0..self.nodes.len()).filter(|id| !matches!(self.nodes[*id].kind, Kind::Pool));
        parents.extend(supervisors.map(Some));

        Node {
            parent: self.choose(&parents),
            kind: self.choose(&[
                Kind::Factory(RestartType::Transient),
                Kind::Factory(RestartType::Transient),
                Kind::Factory(RestartType::Permanent),
                Kind::Factory(RestartType::Temporary),
                Kind::Value,
                Kind::Value,
                Kind::Pool,
            ]),
            strategy: self.choose_strategy(),
            capacity: self.choose(&[2, 1_000]),
        }
    }

    pub(super) fn choose_strategy(&self) -> Strategy {
        let independent = || Strategy::independent().backoff(short_backoff());
        let strategies: [fn() -> Strategy; 4] =
            [one_for_one, one_for_all, rest_for_one, independent];
        let strategy =
            self.choose(&strategies)().intensity(self.choose(&[0, 1, 10, 10]), secs(600));

        let reaction = self.choose(&[
            OnFailure::Restart,
            OnFailure::Restart,
            OnFailure::Restart,
            OnFailure::Resume,
            OnFailure::Stop,
            OnFailure::Escalate,
        ]);
        strategy.on_failure(move |_| reaction)
    }

    pub(super) fn choose<T: Copy>(&self, choices: &[T]) -> T {
        self.rng.lock().choose(choices)
    }

    pub(super) fn is_one_in(&self, bound: u64) -> bool {
        self.rng.lock().below(bound) == 0
    }

    pub(super) fn choose_node(&self) -> NodeId {
        self.choose(&Vec::from_iter(0..self.nodes.len()))
    }

    pub(super) fn children(&self, parent: Option<NodeId>) -> Vec<NodeId> {
        let ids = 0..self.nodes.len();
        ids.filter(|id| self.nodes[*id].parent == parent).collect()
    }

    pub(super) fn allow_faults(&self, count: usize) {
        self.state.lock().faults_left = count;
    }

    /// Returns the fault of the handler or hook that is starting, if it gets one.
    pub(super) fn next_fault(&self) -> Option<Fault> {
        use Fault::{Drain, Error, Hang, Panic, Passivate, Slow, Stop};

        let mut state = self.state.lock();
        if state.faults_left == 0 || !self.is_one_in(12) {
            return None;
        }

        let fault = self.choose(&[
            Error, Error, Error, Error, Panic, Panic, Slow, Hang, Stop, Drain, Passivate,
        ]);
        state.faults_left -= 1;
        state.faults.push(fault);
        Some(fault)
    }

    pub(super) fn faults(&self) -> Vec<Fault> {
        self.state.lock().faults.clone()
    }

    pub(super) fn register(&self, node: NodeId, actor: Address) {
        self.state.lock().actors.insert(node, actor);
    }

    pub(super) fn actor(&self, node: NodeId) -> Address {
        self.state.lock().actors[&node].clone()
    }

    /// Breaks a reference cycle, since the factory of a pool holds the world.
    pub(super) fn forget_actors(&self) {
        self.state.lock().actors.clear();
    }

    /// Sends a message with a new ticket without waiting. Returns `false` if `node` has stopped.
    pub(super) fn try_send(&self, node: NodeId, message: impl FnOnce(Ticket) -> Msg) -> bool {
        self.try_send_to(&self.actor(node), node, message)
    }

    /// Like [`try_send`](Self::try_send), to a certain `actor` of `node`.
    pub(super) fn try_send_to(
        &self,
        actor: &Address,
        node: NodeId,
        message: impl FnOnce(Ticket) -> Msg,
    ) -> bool {
        let ticket = self.ledger.open(node, Stage::Offered);
        let index = ticket.index;

        let result = match actor {
            Address::Actor(actor) => actor.try_tell(message(ticket)),
            Address::Pool(pool) => pool.try_tell(message(ticket)),
        };
        if result.is_ok() {
            self.ledger.accept(index);
        }
        !matches!(result, Err(TrySendError::Stopped(_)))
    }

    pub(super) fn record_refusal(&self, description: String) {
        self.state.lock().refused_insiders.push(description);
    }

    pub(super) fn refused_insiders(&self) -> Vec<String> {
        self.state.lock().refused_insiders.clone()
    }
}
