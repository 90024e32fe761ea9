//! The message types that a node accepts, for the schema test (feature `testkit`).

use super::Node;
use crate::codec::reflection::MessageType;

impl Node {
    /// Adds `message` to the [`message_types`](Self::message_types), unless it is Greenroom's own.
    #[doc(hidden)]
    pub fn note_message_type(&self, message: MessageType) {
        // The envelope of a sharded message has the name of its content.
        let is_own = message.name.starts_with("greenroom/")
            || message.body.name.starts_with("greenroom_actor::");
        if !is_own {
            let mut registry = self.shared.registry.lock();
            registry.message_types.insert(message.name.clone(), message);
        }
    }

    /// Returns the types that the application has published, shared or made spawnable.
    #[must_use]
    #[doc(hidden)]
    pub fn message_types(&self) -> Vec<MessageType> {
        let registry = self.shared.registry.lock();
        registry.message_types.values().cloned().collect()
    }
}
