//! The system-wide maps that store receptionist services, topics and groups by type and name.

use std::any::{Any, TypeId};
use std::fmt;
use std::sync::{Arc, Weak};

use dashmap::DashMap;

/// A map keyed by type and name. It is never iterated, so its order cannot affect determinism.
pub(crate) struct ServiceRegistry {
    entries: Arc<Entries>,
    /// The maximum number of `entries`.
    limit: usize,
    /// The values without a name. The program's types bound their number.
    by_type: DashMap<TypeId, Arc<Value>>,
}

type Entries = DashMap<EntryKey, Entry>;
type EntryKey = (TypeId, Box<str>);
type Value = dyn Any + Send + Sync;

enum Entry {
    /// A value that lives as long as the system.
    #[cfg(feature = "remote")]
    Permanent(Arc<Value>),
    /// A value that lives as long as it is referenced, and holds the [`Name`] of this entry.
    WhileUsed(Weak<Value>),
}

impl Entry {
    fn upgrade(&self) -> Option<Arc<Value>> {
        match self {
            #[cfg(feature = "remote")]
            Self::Permanent(value) => Some(Arc::clone(value)),
            Self::WhileUsed(value) => value.upgrade(),
        }
    }

    fn is_unused(&self) -> bool {
        matches!(self, Self::WhileUsed(value) if value.strong_count() == 0)
    }
}

/// The name of a value in the registry. Dropping the value that holds it frees the name.
pub(crate) struct Name {
    key: EntryKey,
    entries: Weak<Entries>,
}

impl Name {
    pub(crate) fn as_str(&self) -> &str {
        let (_, name) = &self.key;
        name
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        // A new value may have taken the name since the last reference to this one was dropped.
        if let Some(entries) = self.entries.upgrade() {
            entries.remove_if(&self.key, |_, entry| entry.is_unused());
        }
    }
}

/// The maximum number of topics and service keys that are in use at once.
pub(crate) const MAX_SERVICES: usize = 65_536;

/// The maximum number of groups that are in use at once. A node also has those of its peers, so
/// this leaves room for ten nodes with 100,000 each.
pub(crate) const MAX_GROUPS: usize = 1_000_000;

impl ServiceRegistry {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            entries: Arc::default(),
            limit,
            by_type: DashMap::new(),
        }
    }

    /// Returns the one value of type `T`, creating it if necessary. It lives as long as the system.
    pub(crate) fn of_type<T: Any + Send + Sync>(&self, create: impl FnOnce() -> T) -> Arc<T> {
        let entry = self.by_type.entry(TypeId::of::<T>());
        let value = Arc::clone(&entry.or_insert_with(|| Arc::new(create())));
        value.downcast().expect("a value is stored under its type")
    }

    /// Returns the value of type `T` called `name`, creating it if necessary. The value must keep
    /// the [`Name`], and is freed with its last reference. Returns `None` if it does not exist and
    /// the registry is full.
    pub(crate) fn open<T>(&self, name: &str, create: impl Fn(Name) -> T) -> Option<Arc<T>>
    where
        T: Any + Send + Sync,
    {
        let key = (TypeId::of::<T>(), name.into());
        let value = self.open_erased(key, &|name| Arc::new(create(name)))?;
        value.downcast().ok()
    }

    fn open_erased(
        &self,
        key: EntryKey,
        create: &dyn Fn(Name) -> Arc<Value>,
    ) -> Option<Arc<Value>> {
        if let Some(existing) = self.find_erased(&key) {
            return Some(existing);
        }

        if !self.has_room_for(&key) {
            return None;
        }

        let vacancy = || Entry::WhileUsed(Weak::<()>::new());
        let mut entry = self.entries.entry(key.clone()).or_insert_with(vacancy);
        if let Some(created_meanwhile) = entry.upgrade() {
            return Some(created_meanwhile);
        }

        let entries = Arc::downgrade(&self.entries);
        let value = create(Name { key, entries });
        *entry = Entry::WhileUsed(Arc::downgrade(&value));
        Some(value)
    }

    /// Stores `value` for as long as the system lives, unless its name is taken or the registry is
    /// full.
    #[cfg(feature = "remote")]
    pub(crate) fn keep<T: Any + Send + Sync>(&self, name: &str, value: T) {
        let key = (TypeId::of::<T>(), name.into());
        if self.has_room_for(&key) {
            let permanent = || Entry::Permanent(Arc::new(value));
            self.entries.entry(key).or_insert_with(permanent);
        }
    }

    /// Returns the value of type `T` called `name`, if it exists.
    pub(crate) fn get<T: Any + Send + Sync>(&self, name: &str) -> Option<Arc<T>> {
        let value = self.find_erased(&(TypeId::of::<T>(), name.into()))?;
        value.downcast().ok()
    }

    fn find_erased(&self, key: &EntryKey) -> Option<Arc<Value>> {
        self.entries.get(key)?.upgrade()
    }

    fn has_room_for(&self, key: &EntryKey) -> bool {
        self.entries.len() < self.limit || self.entries.contains_key(key)
    }
}

impl fmt::Debug for ServiceRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceRegistry")
            .field("names", &self.entries.len())
            .finish()
    }
}
