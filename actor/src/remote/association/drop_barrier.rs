//! [`DropBarrier`]: defers an action until all earlier work has completed.

use std::sync::Arc;

use crate::sync::Mutex;

/// An action that runs when the last `Arc` to it is dropped. Each queue that must be drained before
/// the action holds a clone until then.
pub(in crate::remote) struct DropBarrier(Mutex<Option<Box<dyn FnOnce() + Send>>>);

impl DropBarrier {
    pub(in crate::remote) fn new(action: impl FnOnce() + Send + 'static) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Some(Box::new(action)))))
    }
}

impl Drop for DropBarrier {
    fn drop(&mut self) {
        let action = self.0.lock().take();
        if let Some(action) = action {
            action();
        }
    }
}
