//! Mutex and atomics for model-checked code, replaced with loom's versions in loom tests.
//!
//! The replacement applies only to this crate's own tests. Other crates' loom tests use this crate
//! with the normal primitives.

#[cfg(not(all(test, greenroom_loom)))]
pub(crate) use {
    crate::lock_backoff::lock_with_backoff,
    parking_lot::Mutex,
    std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize},
    std::thread,
};

#[cfg(all(test, greenroom_loom))]
pub(crate) use loom_shim::{AtomicBool, AtomicU64, AtomicUsize, Mutex, lock_with_backoff, thread};

#[cfg(all(test, greenroom_loom))]
mod loom_shim {
    //! An adapter that gives loom's mutex the API of parking_lot's.

    pub(crate) use loom::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
    pub(crate) use loom::thread;

    use loom::sync::MutexGuard;

    #[derive(Debug)]
    pub(crate) struct Mutex<T>(loom::sync::Mutex<T>);

    impl<T> Mutex<T> {
        pub(crate) fn new(value: T) -> Self {
            Self(loom::sync::Mutex::new(value))
        }

        pub(crate) fn get_mut(&mut self) -> &mut T {
            self.0.get_mut().expect("no thread panics in a model")
        }

        pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
            self.0.lock().expect("no thread panics in a model")
        }
    }

    pub(crate) fn lock_with_backoff<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
        mutex.lock()
    }
}
