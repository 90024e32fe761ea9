//! [`WriterQueue`]: the types that have writes for one partition of the store.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::shared_engine::SharedEngine;

/// The engines that wait for one writer, in the order in which it serves them.
#[derive(Default)]
pub(crate) struct WriterQueue {
    engines: Mutex<VecDeque<Weak<SharedEngine>>>,
    pub(super) added: Notify,
}

impl WriterQueue {
    pub(crate) fn push_back(&self, engine: Weak<SharedEngine>) {
        self.engines.lock().push_back(engine);
        self.added.notify_one();
    }

    /// Returns an engine to the front, for the writer that has just taken it.
    pub(crate) fn push_front(&self, engine: Weak<SharedEngine>) {
        self.engines.lock().push_front(engine);
    }

    /// Removes the first engine whose type is still hosted.
    pub(crate) fn pop(&self) -> Option<Arc<SharedEngine>> {
        let mut engines = self.engines.lock();
        std::iter::from_fn(|| engines.pop_front()).find_map(|engine| engine.upgrade())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.engines.lock().is_empty()
    }

    /// Waits until an engine may have been added.
    pub(crate) async fn added(&self) {
        self.added.notified().await;
    }
}
