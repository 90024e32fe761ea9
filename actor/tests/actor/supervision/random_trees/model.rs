//! The rules of the supervision guide, as a model that follows the events of a run.
//!
//! Each decision gives the actors that the strategy names a [`Fate`]. An instance may stop or be
//! replaced only if it has one, and every fate must be fulfilled once the failures have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use greenroom::supervision::OnFailure;
use greenroom_sim::Coverage;
use tokio::time::Instant;

use super::event::{Event, Id};
use super::tree::{Kind, Node};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum State {
    #[default]
    NoInstance,
    Starting,
    Running,
    Terminated,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Restart,
    Terminate,
}

#[derive(Debug, Default)]
struct Actor {
    parent: Option<Id>,
    node: usize,
    state: State,
    fate: Option<Fate>,
    instances: u32,
    has_started: bool,
    /// The time of a failure that awaits a decision, and whether the instance can be resumed.
    failure: Option<(Instant, bool)>,
    /// Whether this instance has escalated a child's failure.
    has_escalated: bool,
    /// The restarts of children by this instance: per child, or under `None` for a group.
    restarts: BTreeMap<Option<Id>, u32>,
    /// The siblings that were named together with this actor since its instance was created.
    group: BTreeSet<Id>,
    watches: BTreeMap<Id, Watch>,
}

#[derive(Debug)]
struct Watch {
    /// The instance that began to watch.
    instance: u32,
    /// Whether the target terminated during a group restart that may or may not have caused it.
    is_optional: bool,
}

pub(super) struct Model {
    tree: Vec<Node>,
    actors: Vec<Actor>,
    history: Vec<(Instant, Id, Event)>,
    pub(super) coverage: Coverage,
}

impl Model {
    pub(super) fn new(tree: Vec<Node>) -> Self {
        Self {
            tree,
            actors: Vec::new(),
            history: Vec::new(),
            coverage: Coverage::default(),
        }
    }

    /// Checks the events of one burst, after which nothing may be left to do.
    pub(super) fn check(&mut self, events: Vec<(Instant, Id, Event)>) {
        for (now, id, event) in events {
            self.history.push((now, id, event));
            for (id, actor) in self.actors.iter().enumerate() {
                let is_late = actor.failure.is_some_and(|(failed_at, _)| failed_at < now);
                let holds = !is_late || actor.fate.is_some();
                self.require(id, holds, "a failure is handled at once");
            }
            self.apply(now, id, event);
        }

        for (id, actor) in self.actors.iter().enumerate() {
            if actor.state == State::Terminated {
                continue;
            }

            let is_settled = actor.fate.is_none() && actor.failure.is_none();
            let runs = actor.state == State::Running && is_settled && !actor.has_escalated;
            self.require(id, runs, "each actor finally runs or has terminated");

            let is_notified = actor.watches.iter().all(|(target, watch)| {
                watch.is_optional || self.actors[*target].state != State::Terminated
            });
            self.require(id, is_notified, "a watcher is told of a termination");
        }
    }

    pub(super) fn check_liveness(&self, id: Id, has_answered: bool, is_stopped: bool) {
        let runs = self.actors[id].state == State::Running;
        if (has_answered, is_stopped) != (runs, !runs) {
            self.fail(id, "an actor answers unless it has terminated");
        }
    }

    fn apply(&mut self, now: Instant, id: Id, event: Event) {
        match event {
            Event::Spawning { parent, node } => self.actors.push(Actor {
                parent,
                node,
                ..Actor::default()
            }),
            Event::SpawnFailed => {
                let actor = &self.actors[id];
                let holds = actor.fate == Some(Fate::Terminate) || actor.has_escalated;
                self.require(id, holds, "a sibling's failure does not fail a spawn");
                self.terminate(id);
            }
            Event::Created => self.on_created(id),
            Event::FactoryFailed => {
                self.actors[id].state = State::NoInstance;
                self.on_failed(now, id, true);
            }
            Event::Started => {
                self.actors[id].state = State::Running;
                self.actors[id].has_started = true;
            }
            Event::Failed { is_panic } => self.on_failed(now, id, is_panic),
            Event::Interrupted(after) => self.on_interrupted(now, id, after),
            Event::ToldToRestart => self.on_told_to_restart(id),
            Event::Dropped => self.on_dropped(id),
            Event::Decided { origin, action } => self.on_decided(id, origin, action),
            Event::Watched(target) => {
                let watch = Watch {
                    instance: self.actors[id].instances,
                    is_optional: false,
                };
                self.actors[id].watches.insert(target, watch);
            }
            Event::Notified(target) => {
                let Some(watch) = self.actors[id].watches.remove(&target) else {
                    return self.require(id, false, "a restart hides the actors that it stops");
                };

                if watch.instance < self.actors[id].instances {
                    self.coverage
                        .add("termination reported to a later instance", 1);
                }
            }
        }
    }

    fn on_created(&mut self, id: Id) {
        let actor = &self.actors[id];
        if actor.instances > 0 {
            let is_named = actor.fate == Some(Fate::Restart) && actor.state == State::NoInstance;
            self.require(id, is_named, "only the named actors restart");

            let is_in_order = actor.group.range(..id).all(|earlier| {
                let earlier = &self.actors[*earlier];
                let is_waiting = earlier.fate == Some(Fate::Restart);
                !is_waiting && (earlier.state != State::Starting || earlier.fate.is_some())
            });
            self.require(id, is_in_order, "a group starts in order");

            let is_first_start = !actor.has_started;
            self.coverage
                .add("interrupted first start", is_first_start.into());
            self.cancel_watches(id);
            self.actors[id].fate = None;
            self.actors[id].group.clear();
        }

        let actor = &mut self.actors[id];
        actor.state = State::Starting;
        actor.failure = None;
        actor.has_escalated = false;
        actor.instances += 1;
        actor.restarts.clear();
    }

    /// Removes the watches of the actors that the restart of `id` has terminated.
    fn cancel_watches(&mut self, id: Id) {
        let mut watches = std::mem::take(&mut self.actors[id].watches);
        let parent = self.actors[id].parent;
        let group = self.actors[id].group.clone();
        watches.retain(|target, watch| {
            let sibling = parent.and_then(|parent| self.child_toward(parent, *target));
            let Some(sibling) =
                sibling.filter(|other| other != target || self.node(*other).is_temporary)
            else {
                return true;
            };

            if sibling == id || group.contains(&sibling) {
                let counter = match sibling == id {
                    true => "watch canceled by a restart",
                    false => "watch canceled by a group restart",
                };
                self.coverage.add(counter, 1);
                return false;
            }

            let is_ending = self.actors[*target].fate == Some(Fate::Terminate);
            watch.is_optional |= !group.is_empty() && (is_ending || self.is_orphaned(*target));
            true
        });

        self.actors[id].watches = watches;
    }

    fn on_failed(&mut self, now: Instant, id: Id, is_panic: bool) {
        if self.node(id).is_temporary || !self.actors[id].has_started {
            return self.set_fate(id, Fate::Terminate);
        }
        let actor = &mut self.actors[id];
        actor.failure = Some((now, !is_panic && actor.state == State::Running));
    }

    fn on_interrupted(&mut self, now: Instant, id: Id, after: Duration) {
        let Some(limit) = self.node(id).handler_timeout else {
            return;
        };

        self.require(id, after <= limit, "no handler outlasts its limit");
        if after == limit {
            self.coverage.add("handler timeout", 1);
            self.on_failed(now, id, true);
        }
    }

    fn on_told_to_restart(&mut self, id: Id) {
        let actor = &self.actors[id];
        let has_instance = matches!(actor.state, State::Starting | State::Running);
        if self.node(id).is_temporary || !has_instance || actor.fate.is_some() {
            return;
        }

        let supervisor = actor.parent.expect("the root is temporary");
        match self.node(supervisor).kind {
            Kind::OneForAll | Kind::RestForOne => {
                self.coverage.add("requested group restart", 1);
                self.restart_group(supervisor, id);
            }
            Kind::OneForOne | Kind::Independent => {
                self.coverage.add("requested restart", 1);
                self.set_fate(id, Fate::Restart);
            }
        }
    }

    fn on_dropped(&mut self, id: Id) {
        let actor = &self.actors[id];
        // An escalation during the first start fails the spawn.
        let is_named = actor.fate.is_some() || (actor.has_escalated && !actor.has_started);
        self.require(id, is_named, "only the named actors stop");

        for child in self.children(id) {
            if self.actors[child].state != State::NoInstance {
                self.fail(child, "children stop before their parent");
            }
            self.terminate(child);
        }

        self.actors[id].state = State::NoInstance;
        if self.actors[id].fate == Some(Fate::Terminate) {
            self.terminate(id);
        }
    }

    fn on_decided(&mut self, supervisor: Id, origin: Id, action: OnFailure) {
        let child = self.child_toward(supervisor, origin);
        let child = child.expect("a failure escalates to an ancestor");
        let failure = self.actors[child].failure.take();
        let has_failed = match child == origin {
            true => failure.is_some(),
            false => self.actors[child].has_escalated,
        };
        let holds = has_failed && self.actors[child].fate.is_none();
        self.require(child, holds, "each decision is for a new failure");

        let is_resumable = failure.is_some_and(|(_, is_resumable)| is_resumable);
        let kind = self.node(supervisor).kind;
        let max_restarts = self.node(supervisor).max_restarts;

        let is_group = matches!(kind, Kind::OneForAll | Kind::RestForOne);
        let restarts = &mut self.actors[supervisor].restarts;
        let restarts = restarts.entry((!is_group).then_some(child)).or_default();
        let outcome = match action {
            OnFailure::Resume if is_resumable => "resume",
            OnFailure::Stop => "stop",
            OnFailure::Escalate => "escalation",
            _ if *restarts < max_restarts => "restart",
            _ if kind == Kind::Independent => "stop",
            _ => "escalation",
        };

        *restarts += u32::from(outcome == "restart");
        self.coverage.add(outcome, 1);

        match outcome {
            "restart" if is_group => self.restart_group(supervisor, child),
            "restart" => self.set_fate(child, Fate::Restart),
            "stop" => self.set_fate(child, Fate::Terminate),
            "escalation" => {
                self.actors[supervisor].has_escalated = true;
                if self.node(supervisor).is_temporary {
                    self.set_fate(supervisor, Fate::Terminate);
                }
            }
            _ => {}
        }
    }

    fn restart_group(&mut self, supervisor: Id, failed: Id) {
        let mut named = self.children(supervisor);
        let is_restarting = |id: &Id| self.actors[*id].fate == Some(Fate::Restart);
        let is_widened = named.iter().any(is_restarting);
        self.coverage
            .add("widened group restart", is_widened.into());

        if self.node(supervisor).kind == Kind::RestForOne {
            named.retain(|child| *child >= failed);
        }

        for child in &named {
            self.actors[*child].group.extend(&named);
            match self.node(*child).is_temporary {
                true => self.set_fate(*child, Fate::Terminate),
                false => self.set_fate(*child, Fate::Restart),
            }
        }
    }

    fn set_fate(&mut self, id: Id, fate: Fate) {
        let actor = &mut self.actors[id];
        if actor.fate != Some(Fate::Terminate) {
            actor.fate = Some(fate);
        }

        if fate == Fate::Terminate && actor.state == State::NoInstance && actor.instances > 0 {
            self.terminate(id);
        }
    }

    fn terminate(&mut self, id: Id) {
        self.actors[id].state = State::Terminated;
        self.actors[id].fate = Some(Fate::Terminate);
    }

    fn node(&self, id: Id) -> &Node {
        &self.tree[self.actors[id].node]
    }

    /// Returns the children of `id` that have not terminated, in start order.
    fn children(&self, id: Id) -> Vec<Id> {
        let is_child = |actor: &Actor| actor.parent == Some(id) && actor.state != State::Terminated;
        (id..self.actors.len())
            .filter(|child| is_child(&self.actors[*child]))
            .collect()
    }

    /// Returns the child of `ancestor` that is `id` or an ancestor of it.
    fn child_toward(&self, ancestor: Id, id: Id) -> Option<Id> {
        std::iter::successors(Some(id), |id| self.actors[*id].parent)
            .find(|id| self.actors[*id].parent == Some(ancestor))
    }

    /// Returns whether the instance of an ancestor is about to stop, and `id` with it.
    fn is_orphaned(&self, id: Id) -> bool {
        self.actors[id].parent.is_some_and(|parent| {
            let actor = &self.actors[parent];
            actor.fate.is_some() || actor.has_escalated || self.is_orphaned(parent)
        })
    }

    /// Checks a rule for the actor `id`, unless it may be stopped at any time with an ancestor.
    fn require(&self, id: Id, holds: bool, rule: &str) {
        if !holds && !self.is_orphaned(id) {
            self.fail(id, rule);
        }
    }

    fn fail(&self, id: Id, rule: &str) {
        for (index, node) in self.tree.iter().enumerate() {
            eprintln!("node {index}: {node:?}");
        }

        for (time, id, event) in &self.history {
            eprintln!("{:?} actor {id}: {event:?}", *time - self.history[0].0);
        }
        panic!("expected that {rule}, at actor {id}: {:?}", self.actors[id]);
    }
}
