//! The system-wide map that stores receptionist services and topics by type and name.

use std::any::{Any, TypeId};
use std::fmt;

use dashmap::DashMap;

/// A map keyed by type and name. It is never iterated, so its order cannot affect determinism.
#[derive(Default)]
pub(crate) struct ServiceRegistry(DashMap<(TypeId, Box<str>), Box<dyn Any + Send + Sync>>);

/// The maximum number of topics and service keys. They name categories, not single actors.
const MAX_ENTRIES: usize = 65_536;

impl ServiceRegistry {
    /// Returns the value of type `T` called `name`, creating it if necessary. Returns `None` if it
    /// does not exist and the registry is full.
    pub(crate) fn get_or_insert_with<T>(&self, name: &str, create: impl FnOnce() -> T) -> Option<T>
    where
        T: Any + Send + Sync + Clone,
    {
        let key = (TypeId::of::<T>(), Box::from(name));
        if let Some(existing) = self.0.get(&key) {
            return existing.downcast_ref::<T>().cloned();
        }

        if self.0.len() >= MAX_ENTRIES {
            return None;
        }

        let entry = self.0.entry(key).or_insert_with(|| Box::new(create()));
        entry.downcast_ref::<T>().cloned()
    }

    /// Returns the value of type `T` called `name`, if it exists.
    pub(crate) fn get<T: Any + Clone>(&self, name: &str) -> Option<T> {
        self.0
            .get(&(TypeId::of::<T>(), Box::from(name)))?
            .downcast_ref::<T>()
            .cloned()
    }
}

impl fmt::Debug for ServiceRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceRegistry")
            .field("names", &self.0.len())
            .finish()
    }
}
