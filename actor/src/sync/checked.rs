//! Wraps loom's mutex in the APIs of parking_lot and crossbeam.

use std::collections::VecDeque;

pub(crate) use loom::sync::MutexGuard;

#[derive(Debug)]
pub(crate) struct Mutex<T>(loom::sync::Mutex<T>);

impl<T: Default> Default for Mutex<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T> Mutex<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(loom::sync::Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().expect("loom models never poison a lock")
    }

    pub(crate) fn try_lock_spinning(&self) -> Option<MutexGuard<'_, T>> {
        Some(self.lock())
    }
}

/// Crossbeam's queue is linearizable, so a queue under a lock models it.
pub(crate) struct SegQueue<T>(Mutex<VecDeque<T>>);

impl<T> SegQueue<T> {
    pub(crate) fn new() -> Self {
        Self(Mutex::default())
    }

    pub(crate) fn push(&self, value: T) {
        self.0.lock().push_back(value);
    }

    pub(crate) fn pop(&self) -> Option<T> {
        self.0.lock().pop_front()
    }
}

pub(crate) fn back_off(_attempt: u32) {
    loom::thread::yield_now();
}
