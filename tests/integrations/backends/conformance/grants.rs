//! [`Grants`]: checks every lease that any node was ever given.
//!
//! The leases are checked from a thread of their own, so those of paused and crashed nodes count
//! too. If two are valid at once, a check sees a lower token after a higher one.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Resource {
    Election,
    Singleton,
    Lock,
    Shard,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Holder {
    pub(crate) node: usize,
    /// Tells the runs of a node apart.
    pub(crate) process: usize,
    pub(crate) token: u64,
}

struct Grant {
    resource: Resource,
    node: usize,
    process: usize,
    /// Returns the fencing token while the lease is valid.
    token: Box<dyn Fn() -> Option<u64> + Send>,
    /// Alive while the task or actor that received the lease is running.
    work: Weak<()>,
}

#[derive(Default)]
struct State {
    grants: Vec<Grant>,
    latest: BTreeMap<Resource, Holder>,
    violation: Option<String>,
}

#[derive(Clone)]
pub(crate) struct Grants(Arc<Mutex<State>>);

impl Grants {
    pub(crate) fn new() -> Self {
        let state = Arc::new(Mutex::new(State::default()));
        let weak = Arc::downgrade(&state);
        thread::spawn(move || {
            while let Some(state) = weak.upgrade() {
                state.lock().check();
                thread::park_timeout(Duration::from_millis(10));
            }
        });

        Self(state)
    }

    /// Adds a lease. Its user must keep the returned value for as long as it runs.
    pub(crate) fn add(
        &self,
        resource: Resource,
        (node, process): (usize, usize),
        token: impl Fn() -> Option<u64> + Send + 'static,
    ) -> Arc<()> {
        let work = Arc::new(());
        let mut state = self.0.lock();
        state.grants.push(Grant {
            resource,
            node,
            process,
            token: Box::new(token),
            work: Arc::downgrade(&work),
        });

        state.check();
        work
    }

    /// Returns the holder of the valid lease on `resource` that is in use. Panics if mutual
    /// exclusion or the order of tokens has ever been violated.
    pub(crate) fn holder(&self, resource: Resource) -> Option<Holder> {
        let state = self.0.lock();
        assert_eq!(state.violation, None);
        state.running(resource).find_map(Grant::holder)
    }

    /// Returns the number of tasks or actors that have received `resource` and are still running.
    pub(crate) fn running(&self, resource: Resource) -> usize {
        self.0.lock().running(resource).count()
    }
}

impl Grant {
    fn holder(&self) -> Option<Holder> {
        Some(Holder {
            node: self.node,
            process: self.process,
            token: (self.token)()?,
        })
    }
}

impl State {
    fn running(&self, resource: Resource) -> impl Iterator<Item = &Grant> {
        let grants = self.grants.iter();
        grants.filter(move |grant| grant.resource == resource && grant.work.strong_count() > 0)
    }

    fn check(&mut self) {
        for grant in &self.grants {
            if let Some(holder) = grant.holder()
                && let Some(previous) = self.latest.insert(grant.resource, holder)
                && holder != previous
                && holder.token <= previous.token
            {
                let text = format!("{:?}: {holder:?} after {previous:?}", grant.resource);
                self.violation.get_or_insert(text);
            }
        }
    }
}
