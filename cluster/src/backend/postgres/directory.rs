//! [`Directory`]: the latest rows of the cluster, for the parts of the node outside the session.

use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::remote::KeyDirectory;
use greenroom_protocols::replicated_log::NodeName;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::view::View;

#[derive(Debug)]
pub(super) struct Directory {
    /// The random number that identifies this process.
    pub(super) process: i64,
    pub(super) view: Mutex<View>,
    /// Notified after each update of the view.
    pub(super) updated: Notify,
}

impl Directory {
    pub(super) fn new(process: i64, ttl: Duration) -> Self {
        Self {
            process,
            view: Mutex::new(View::new(process, ttl, Instant::now())),
            updated: Notify::new(),
        }
    }

    fn owner_of(&self, public_key: &[u8]) -> Option<NodeName> {
        let view = self.view.lock();
        let mut members = view
            .members()
            .filter(|member| !member.has_left || member.is_operator());
        let owner = members.find(|member| member.public_key == public_key)?;
        Some(owner.id.name.clone())
    }
}

impl KeyDirectory for Directory {
    /// Waits for a round that has begun after this call, because the peer may just have registered.
    /// It does not start one, or any stranger could make the node query the database.
    fn node_of<'a>(&'a self, public_key: &'a [u8]) -> BoxFuture<'a, Option<NodeName>> {
        Box::pin(async move {
            // The first update may be from a round that was already running.
            for _ in 0..2 {
                let updated = self.updated.notified();
                if let Some(owner) = self.owner_of(public_key) {
                    return Some(owner);
                }
                updated.await;
            }

            self.owner_of(public_key)
        })
    }
}
