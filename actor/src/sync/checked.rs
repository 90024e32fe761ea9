//! Wraps loom's mutex in parking_lot's API.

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

pub(crate) fn back_off(_attempt: u32) {
    loom::thread::yield_now();
}
