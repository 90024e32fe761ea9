//! [`TestScope`]: the test of the test kit that the current thread is running, and its panics.
//!
//! # Design
//!
//! Panics are recorded where the runtime catches them, and not in a panic hook. So a panic that the
//! test catches itself does not count, and it does not matter who else has set a hook.

use std::cell::RefCell;
use std::sync::Arc;

use crate::sync::Mutex;

thread_local! {
    static CURRENT: RefCell<Option<TestScope>> = const { RefCell::new(None) };
}

/// One run of a test. It spans the test's thread and those of its blocking actors.
#[derive(Clone, Default)]
pub(crate) struct TestScope(Arc<Mutex<Panics>>);

/// The panics of one test.
#[derive(Default)]
pub(crate) struct Panics {
    /// The messages of those that the runtime has caught, oldest first.
    pub(crate) caught: Vec<String>,
    /// The texts that the test expects in such messages.
    pub(crate) expected: Vec<String>,
    pub(crate) are_allowed: bool,
}

impl TestScope {
    pub(crate) fn current() -> Option<Self> {
        // A destructor may panic while the thread's locals are being destroyed.
        CURRENT.try_with(|scope| scope.borrow().clone()).ok()?
    }

    /// Runs `run` with this as the thread's scope.
    pub(crate) fn enter<T>(&self, run: impl FnOnce() -> T) -> T {
        let _restore = Restore(CURRENT.replace(Some(self.clone())));
        run()
    }

    pub(crate) fn with_panics<T>(&self, update: impl FnOnce(&mut Panics) -> T) -> T {
        update(&mut self.0.lock())
    }

    /// Records a caught panic, if this thread belongs to a test.
    pub(crate) fn record_panic(message: &str) {
        if let Some(scope) = Self::current() {
            scope.with_panics(|panics| panics.caught.push(message.to_owned()));
        }
    }
}

/// Puts the thread's previous scope back, also when it unwinds.
struct Restore(Option<TestScope>);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}
