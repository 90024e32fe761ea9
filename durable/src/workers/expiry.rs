//! [`CallExpiry`]: makes the engine forget the calls that can no longer be resent.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::effects::Wakeup;
use crate::handle::SharedEngine;

/// The shortest time between two deletions of expired calls, so that each deletes many.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct CallExpiry {
    engine: Arc<SharedEngine>,
}

impl CallExpiry {
    pub(crate) fn new(engine: &Arc<SharedEngine>) -> Self {
        let engine = Arc::clone(engine);
        Self { engine }
    }

    pub(crate) async fn run(self) -> ! {
        loop {
            self.engine.woken(Wakeup::Expiry).await;

            let mut has_calls = true;
            while has_calls {
                sleep(EXPIRY_INTERVAL).await;
                let now = self.engine.now();
                has_calls = self.engine.update(|engine| engine.expire_calls(now));
            }
        }
    }
}
