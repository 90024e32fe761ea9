//! Runs actors on a pool of tokio tasks, so that an idle actor has none.
//!
//! # Design
//!
//! An actor that is woken gets a *runner*: a tokio task that polls it once and returns to the pool.
//! Each runnable actor thus has a task of its own, and tokio decides when and where it runs.
//!
//! In an exchange of messages, each actor is woken by one that is about to become idle. Tokio runs
//! three such tasks in a row, and then wakes another thread, which costs more than the messages. So
//! from the third actor on, a runner takes the last actor that it has woken back from that actor's
//! runner, its *standby*, and polls the actor itself, like `runnext` in Go's scheduler. The standby
//! stays scheduled and is reused for the next actor, so it takes over if a handler calls
//! `block_in_place`. A runtime with one thread has nothing to gain, and keeps its FIFO order.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::{array, ptr};

use async_task::{Runnable, ScheduleInfo, WithInfo};
use futures::future::BoxFuture;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{coop, yield_now};
use tokio::time::Instant;

use crate::failure::suppress_panic;
use crate::fibonacci_hash::slot_of;
use crate::process::TaskSpawner;
use crate::sync::{Mutex, SpinLock};
use crate::time::TimeSlice;

/// The number of pools. Each thread prefers one of them. Must be a power of two.
const POOLS: usize = 16;

/// The most idle runners in one pool. If more actors are runnable at once, each further one costs
/// the spawn of a tokio task.
const MAX_IDLE_RUNNERS: usize = 1_024;

/// How many actors must have woken each other before a runner polls the next one itself. That can
/// overtake a task that the current actor has woken, so it starts only where tokio gets slow.
const MIN_CHAIN_DEPTH: u8 = 2;

/// How long a runner polls further actors. Tokio polls sockets and timers only after 61 tasks, or
/// once it has none, so this is much shorter than the time slice of one actor.
const MAX_CHAIN_MICROS: u32 = 10;

thread_local! {
    static CHAIN: Chain = const {
        Chain {
            dispatcher: Cell::new(0),
            standby: Cell::new(None),
            generation: Cell::new(0),
            depth: Cell::new(0),
            has_woken: Cell::new(false),
            yielded: Cell::new(None),
        }
    };
}

/// The runners of one system.
pub(crate) struct Dispatcher {
    pub(crate) runtime: Handle,
    spawner: TaskSpawner,
    /// Whether a runner also polls the actors that its actor wakes.
    chains: bool,
    origin: Instant,
    pools: [Pool; POOLS],
    /// The actors that have lost their runner because the runtime shuts down. A waker must not drop
    /// them, because its caller may hold any lock. `None` once the dispatcher is closed.
    canceled: Mutex<Option<Vec<Runnable>>>,
}

/// Idle runners, or `None` once the dispatcher is closed. Aligned to avoid false sharing.
#[repr(align(128))]
struct Pool(SpinLock<Option<Vec<Arc<Runner>>>>);

/// The part of a runner that wakers use.
struct Runner {
    slot: SpinLock<Slot>,
    waker: OnceLock<Waker>,
}

struct Slot {
    state: RunnerState,
    actor: Option<Runnable>,
    /// How many actors in a row have led to the wakeup of this one.
    depth: u8,
    /// How often the runner has left the pool.
    generation: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RunnerState {
    /// In a pool, or about to be.
    Idle,
    /// Tokio will poll it.
    Scheduled,
    /// Its task must end, or has ended.
    Closed,
}

/// The state of the runner that the current thread polls.
struct Chain {
    /// The address of its dispatcher, or 0 if the thread polls no runner.
    dispatcher: Cell<usize>,
    /// The runner of the last actor that was woken.
    standby: Cell<Option<Arc<Runner>>>,
    /// The generation of `standby` at that time.
    generation: Cell<u32>,
    /// The [`Slot::depth`] of the runner.
    depth: Cell<u8>,
    /// Whether the current actor has woken another.
    has_woken: Cell<bool>,
    /// The current actor, if it was woken while it ran.
    yielded: Cell<Option<Runnable>>,
}

impl Dispatcher {
    pub(crate) fn new(runtime: Handle, spawner: TaskSpawner) -> Self {
        Self {
            chains: runtime.runtime_flavor() != RuntimeFlavor::CurrentThread,
            runtime,
            spawner,
            origin: Instant::now(),
            pools: array::from_fn(|_| Pool(SpinLock::new(Some(Vec::new())))),
            canceled: Mutex::new(Some(Vec::new())),
        }
    }

    /// Returns the task of an actor. Call `schedule` on it to start it.
    pub(crate) fn task(self: &Arc<Self>, task: BoxFuture<'static, ()>) -> Runnable {
        let dispatcher = Arc::clone(self);
        let schedule = move |actor, info| schedule(&dispatcher, actor, info);
        let mut task = DropWithoutPanic(Some(task));
        let task = poll_fn(move |cx| task.poll(cx));
        let (runnable, handle) = async_task::spawn(task, WithInfo(schedule));
        handle.detach();
        runnable
    }

    /// Ends the idle runners, and drops the actors whose runners the runtime has dropped. From now
    /// on, a runner ends when its actor is idle.
    pub(crate) fn close(&self) {
        for pool in &self.pools {
            let idle = pool.0.lock().take();
            idle.into_iter().flatten().for_each(|runner| runner.close());
        }
        loop {
            let mut canceled = self.canceled.lock();
            let Some(actor) = canceled.as_mut().and_then(Vec::pop) else {
                *canceled = None;
                return;
            };
            // This may wake further actors.
            drop(canceled);
            drop(actor);
        }
    }

    fn cancel(&self, actor: Runnable) {
        let mut canceled = self.canceled.lock();
        match &mut *canceled {
            Some(canceled) => canceled.push(actor),
            None => drop((canceled, actor)),
        }
    }

    fn address(&self) -> usize {
        ptr::from_ref(self).addr()
    }
}

/// Gives a runner to an actor that was woken.
fn schedule(dispatcher: &Arc<Dispatcher>, actor: Runnable, info: ScheduleInfo) {
    let mut actor = Some(actor);
    // This fails in the destructor of another thread-local, which may send a message.
    let _ = CHAIN.try_with(|chain| {
        if chain.dispatcher.get() == dispatcher.address()
            && let Some(actor) = actor.take()
        {
            match info.woken_while_running {
                true => chain.yielded.set(Some(actor)),
                false => chain.push(dispatcher, actor),
            }
        }
    });
    if let Some(actor) = actor {
        start_runner(dispatcher, actor, 0);
    }
}

/// Calls `wake`, which passes a reply on. Unless that wakes an actor, the task that it wakes must
/// not wait for the actor that the current runner would poll next.
#[inline]
pub(crate) fn wake_caller(wake: impl FnOnce()) {
    let had_woken = CHAIN.try_with(|chain| chain.has_woken.take());
    wake();
    if had_woken.is_ok() && !CHAIN.with(|chain| chain.has_woken.get()) {
        CHAIN.with(|chain| chain.standby.set(None));
    }
}

impl Chain {
    /// Gives `actor` to the standby if that is free, and otherwise to a new standby.
    fn push(&self, dispatcher: &Arc<Dispatcher>, actor: Runnable) {
        self.has_woken.set(true);
        let standby = self.standby.take();
        let reused = match &standby {
            Some(standby) => standby.reuse(self.generation.get(), actor),
            None => Err(actor),
        };
        let Err(actor) = reused else {
            return self.standby.set(standby);
        };
        let (standby, generation) =
            start_runner(dispatcher, actor, self.depth.get().saturating_add(1));
        self.standby.set(Some(standby));
        self.generation.set(generation);
    }

    /// Takes the last actor back from the standby, unless that has started to run it.
    fn pop(&self) -> Option<Runnable> {
        let standby = self.standby.take()?;
        let mut slot = standby.slot.lock();
        let actor = slot
            .is_standby(self.generation.get())
            .then(|| slot.actor.take());
        drop(slot);
        self.standby.set(Some(standby));
        actor?
    }
}

/// Schedules an idle or new runner for `actor`, and returns it with its generation.
fn start_runner(dispatcher: &Arc<Dispatcher>, actor: Runnable, depth: u8) -> (Arc<Runner>, u32) {
    let own = pool_of_thread();
    let mut pools = (0..POOLS).map(|offset| &dispatcher.pools[(own + offset) % POOLS].0);
    let idle = pools.find_map(|pool| pool.lock().as_mut()?.pop());
    if let Some(runner) = idle {
        let mut slot = runner.slot.lock();
        if slot.state == RunnerState::Idle {
            let generation = slot.generation.wrapping_add(1);
            *slot = Slot::scheduled(actor, depth, generation);
            drop(slot);
            runner.wake();
            return (runner, generation);
        }
    }
    (spawn_runner(dispatcher, actor, depth), 0)
}

#[inline]
fn pool_of_thread() -> usize {
    let thread = CHAIN.try_with(|chain| ptr::from_ref(chain).addr());
    slot_of(thread.unwrap_or_default(), POOLS)
}

#[cold]
fn spawn_runner(dispatcher: &Arc<Dispatcher>, actor: Runnable, depth: u8) -> Arc<Runner> {
    let runner = Arc::new(Runner {
        slot: SpinLock::new(Slot::scheduled(actor, depth, 0)),
        waker: OnceLock::new(),
    });
    let task = RunnerTask {
        runner: Arc::clone(&runner),
        dispatcher: Arc::clone(dispatcher),
    };
    let task = Box::pin(poll_fn(move |cx| task.poll(cx)));
    dispatcher.spawner.spawn(&dispatcher.runtime, task);
    runner
}

impl Slot {
    fn scheduled(actor: Runnable, depth: u8, generation: u32) -> Self {
        Self {
            state: RunnerState::Scheduled,
            actor: Some(actor),
            depth,
            generation,
        }
    }

    fn is_standby(&self, generation: u32) -> bool {
        self.state == RunnerState::Scheduled && self.generation == generation
    }
}

impl Runner {
    /// Takes `actor` if this runner is still scheduled, and has none.
    fn reuse(&self, generation: u32, actor: Runnable) -> Result<(), Runnable> {
        let mut slot = self.slot.lock();
        if !slot.is_standby(generation) || slot.actor.is_some() {
            return Err(actor);
        }
        slot.actor = Some(actor);
        Ok(())
    }

    fn close(&self) {
        self.slot.lock().state = RunnerState::Closed;
        self.wake();
    }

    fn wake(&self) {
        // It is in a pool only after its first poll.
        self.waker.get().into_iter().for_each(Waker::wake_by_ref);
    }
}

/// The tokio task of a runner.
struct RunnerTask {
    runner: Arc<Runner>,
    dispatcher: Arc<Dispatcher>,
}

impl RunnerTask {
    fn poll(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.runner.waker.get_or_init(|| cx.waker().clone());
        let (actor, depth) = {
            let mut slot = self.runner.slot.lock();
            match slot.state {
                RunnerState::Idle => return Poll::Pending,
                RunnerState::Closed => return Poll::Ready(()),
                RunnerState::Scheduled => slot.state = RunnerState::Idle,
            }
            (slot.actor.take(), slot.depth)
        };
        let run = |actor| CHAIN.with(|chain| self.run(chain, actor, depth, cx));
        if let Some(next) = actor.and_then(run) {
            let mut slot = self.runner.slot.lock();
            *slot = Slot::scheduled(next, depth, slot.generation.wrapping_add(1));
            return Poll::Pending;
        }
        match &mut *self.dispatcher.pools[pool_of_thread()].0.lock() {
            Some(idle) if idle.len() < MAX_IDLE_RUNNERS => idle.push(Arc::clone(&self.runner)),
            _ => return Poll::Ready(()),
        }
        Poll::Pending
    }

    /// Polls `actor`, and then each actor that was last woken by the one before. Returns an actor
    /// that must run after the other tasks, for which it has woken `cx`.
    #[inline]
    fn run(
        &self,
        chain: &Chain,
        mut actor: Runnable,
        depth: u8,
        cx: &mut Context<'_>,
    ) -> Option<Runnable> {
        let outer = (chain.dispatcher).replace(self.dispatcher.address());
        let _entered = Entered { chain, outer };
        chain.standby.set(None);
        chain.depth.set(depth);
        let mut time_slice = TimeSlice::default();
        loop {
            actor.run();
            let has_woken = chain.has_woken.take();
            if let Some(yielded) = chain.yielded.take() {
                cx.waker().wake_by_ref();
                return Some(yielded);
            }
            if !has_woken || depth < MIN_CHAIN_DEPTH || !self.dispatcher.chains {
                return None;
            }
            actor = chain.pop()?;
            if time_slice.record_within(MAX_CHAIN_MICROS, &self.dispatcher.origin)
                || !coop::has_budget_remaining()
            {
                // Unlike a plain wakeup, this lets an otherwise idle thread poll its sockets.
                _ = pin!(yield_now()).poll(cx);
                return Some(actor);
            }
        }
    }
}

impl Drop for RunnerTask {
    fn drop(&mut self) {
        let mut slot = self.runner.slot.lock();
        slot.state = RunnerState::Closed;
        let actor = slot.actor.take();
        drop(slot);
        if let Some(actor) = actor {
            self.dispatcher.cancel(actor);
        }
    }
}

/// Ends a chain. There is an `outer` dispatcher if a handler drives another runtime.
struct Entered<'a> {
    chain: &'a Chain,
    outer: usize,
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        self.chain.dispatcher.set(self.outer);
        self.chain.standby.set(None);
    }
}

/// `async-task` aborts the process if a destructor panics, and an actor's may.
struct DropWithoutPanic(Option<BoxFuture<'static, ()>>);

impl DropWithoutPanic {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        (self.0.as_mut()).map_or(Poll::Ready(()), |task| task.as_mut().poll(cx))
    }
}

impl Drop for DropWithoutPanic {
    fn drop(&mut self) {
        let task = self.0.take();
        suppress_panic(move || drop(task));
    }
}
