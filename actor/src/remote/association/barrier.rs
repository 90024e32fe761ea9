//! [`After`]: something that is done once all that came before it is done.

use std::sync::Arc;

use crate::sync::Mutex;

/// Something that is done when nobody holds it any more: whoever has to be first holds it until
/// then.
pub(in crate::remote) struct DropBarrier(Mutex<Option<Box<dyn FnOnce() + Send>>>);

impl DropBarrier {
    pub(in crate::remote) fn new(action: impl FnOnce() + Send + 'static) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Some(Box::new(action)))))
    }
}

impl Drop for DropBarrier {
    fn drop(&mut self) {
        let action = self.0.lock().take();
        action.into_iter().for_each(|action| action());
    }
}
