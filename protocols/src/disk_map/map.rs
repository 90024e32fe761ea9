//! [`DiskMap`]: buffers changes, writes them in the background, and records the first error.

use std::fmt::{self, Display};
use std::mem::take;
use std::ops::{Bound, ControlFlow};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::view::{Stored, View};
use crate::journal::StorageError;

/// The default size of the buffer. A larger one changes more entries per page that it writes, but
/// the replica may have to wait for the whole write.
const BUFFER_SIZE: usize = 1 << 20;

/// The memory that a buffered change needs besides its key and value.
const CHANGE_OVERHEAD: usize = 96;

/// Encodes a key or a value of a built-in state machine.
pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(value, Vec::with_capacity(64)).expect("the built-in types are serializable")
}

/// An ordered map of byte strings. The default one has no file, and keeps all entries in memory.
///
/// Its methods do not return errors, because a state machine could not handle them. After an error
/// the results are arbitrary, so call [`check`](Self::check) before using any.
#[derive(Default)]
pub(crate) struct DiskMap {
    view: View,
    buffer_size: usize,
    /// The size of the buffered changes above which they are written.
    buffer_limit: usize,
    directory: Option<PathBuf>,
    /// Whether the file belongs to another map, so that changes must stay in memory.
    is_fork: bool,
    /// The thread that writes [`View::flushing`].
    flush: Option<JoinHandle<Result<Stored, redb::Error>>>,
    /// Shared with forks, so that an error during a snapshot stops the replica too.
    error: Arc<OnceLock<StorageError>>,
}

impl DiskMap {
    /// Returns an empty map, which creates its file in `directory` once it outgrows its buffer.
    pub(crate) fn new(directory: &Path) -> Self {
        Self::with_buffer(directory, BUFFER_SIZE)
    }

    /// Like [`new`](Self::new), with a buffer of `size` bytes.
    pub(crate) fn with_buffer(directory: &Path, size: usize) -> Self {
        Self {
            buffer_limit: size,
            directory: Some(directory.to_owned()),
            ..Self::default()
        }
    }

    /// Returns a copy that shares the file. Until it is dropped, the file keeps the pages that this
    /// map replaces.
    pub(crate) fn fork(&self) -> Self {
        Self {
            view: self.view.clone(),
            buffer_size: self.buffer_size,
            buffer_limit: self.buffer_limit,
            directory: self.directory.clone(),
            is_fork: true,
            flush: None,
            error: Arc::clone(&self.error),
        }
    }

    /// Returns the first error of the file, if there was one.
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        self.error.get().cloned().map_or(Ok(()), Err)
    }

    /// Records `error`, unless there was an earlier one.
    fn fail(&self, error: impl Display) {
        let directory = self.directory.clone().unwrap_or_default();
        self.error.get_or_init(|| {
            StorageError::new(format!(
                "cannot use the temporary file of the state machine in {}: {error}; check the \
                 disk and its free space, and restart the node to rebuild the file",
                directory.display()
            ))
        });
    }

    fn read<T>(&self, key: &[u8], read: impl FnOnce(&[u8]) -> T) -> Option<T> {
        let value = self.view.get(key, read);
        value.map_err(|error| self.fail(error)).ok()?
    }

    /// Returns the [decoded](Self::decode) value of `key`.
    pub(crate) fn get<T: DeserializeOwned>(&self, key: &[u8]) -> Option<T> {
        self.read(key, |value| self.decode(value))?
    }

    /// Decodes a value from [`encode`]. A failure is an error of the map.
    pub(crate) fn decode<T: DeserializeOwned>(&self, value: &[u8]) -> Option<T> {
        let value = postcard::from_bytes(value);
        value.map_err(|error| self.fail(error)).ok()
    }

    /// Calls `visit` with the entries from `first` to `last`, in key order, until it breaks.
    pub(crate) fn scan(
        &self,
        first: &[u8],
        last: Bound<&[u8]>,
        visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) {
        let is_empty =
            matches!(last, Bound::Included(last) | Bound::Excluded(last) if last < first);
        if !is_empty && let Err(error) = self.view.scan(first, last, visit) {
            self.fail(error);
        }
    }

    pub(crate) fn insert(&mut self, key: &[u8], value: &[u8]) {
        self.change(key, Some(value.into()));
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        self.change(key, None);
    }

    /// Removes the entries from `first` to `last`.
    pub(crate) fn remove_range(&mut self, first: &[u8], last: Bound<&[u8]>) {
        /// The number of keys that are held in memory at a time.
        const PAGE_LEN: usize = 1_000;
        let mut next = Some(first.to_vec());
        while let Some(first) = next.take() {
            let mut keys = Vec::new();
            self.scan(&first, last, |key, _| {
                if keys.len() == PAGE_LEN {
                    next = Some(key.to_vec());
                    return ControlFlow::Break(());
                }
                keys.push(key.to_vec());
                ControlFlow::Continue(())
            });
            keys.iter().for_each(|key| self.remove(key));
        }
    }

    fn change(&mut self, key: &[u8], value: Option<Arc<[u8]>>) {
        if self.error.get().is_some() {
            return;
        }
        let size = |value: &Option<Arc<[u8]>>| {
            CHANGE_OVERHEAD + key.len() + value.as_ref().map_or(0, |value| value.len())
        };
        let has_file = !self.view.flushing.is_empty();
        let previous = if value.is_some() || has_file {
            self.buffer_size += size(&value);
            self.view.buffer.insert(key.into(), value)
        } else {
            self.view.buffer.remove(key)
        };
        self.buffer_size -= previous.as_ref().map_or(0, size);
        if self.buffer_size > self.buffer_limit && !self.is_fork {
            self.flush();
        }
    }

    /// Waits until the previous buffer is written, and starts to write the current one.
    fn flush(&mut self) {
        let Some(directory) = self.directory.clone() else {
            return;
        };
        match self.flush.take().map(JoinHandle::join) {
            Some(Ok(Ok(stored))) => self.view.stored = Some(Arc::new(stored)),
            Some(Ok(Err(error))) => return self.fail(error),
            Some(Err(_)) => return self.fail("the thread that writes it panicked"),
            None => {}
        }
        (self.view.flushing, self.buffer_size) = (Arc::new(take(&mut self.view.buffer)), 0);
        let (stored, changes) = (self.view.stored.clone(), Arc::clone(&self.view.flushing));
        // A blocking task of tokio could be queued behind tasks that wait for the replica.
        let thread = thread::Builder::new().name("greenroom-state".to_owned());
        match thread.spawn(move || Stored::write(stored.as_deref(), &changes, &directory)) {
            Ok(flush) => self.flush = Some(flush),
            Err(error) => self.fail(error),
        }
    }
}

impl fmt::Debug for DiskMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskMap")
            .field("directory", &self.directory)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};

    use super::*;

    type Model = BTreeMap<Vec<u8>, Vec<u8>>;

    fn entries(map: &DiskMap, first: &[u8], last: Bound<&[u8]>, limit: usize) -> Model {
        let mut entries = Model::new();
        map.scan(first, last, |key, value| {
            assert!(entries.keys().next_back().is_none_or(|it| it[..] < *key));
            entries.insert(key.to_vec(), value.to_vec());
            match entries.len() < limit {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        });
        entries
    }

    #[test]
    fn map_and_its_forks_match_a_btree_map() {
        let directory = tempfile::tempdir().unwrap();
        let (mut map, mut model) = (DiskMap::new(directory.path()), Model::new());
        let (mut rng, mut forks) = (ChaCha8Rng::seed_from_u64(1), Vec::new());
        for step in 0..6_000_u32 {
            let number = rng.next_u32() % 600;
            let (key, last) = (number.to_be_bytes(), (number + 5).to_be_bytes());
            match rng.next_u32() % 16 {
                0 => {
                    map.remove_range(&key, Bound::Included(&last));
                    model.retain(|it, _| it[..] < key[..] || it[..] > last[..]);
                }
                1..4 => {
                    map.remove(&key);
                    model.remove(&key[..]);
                }
                _ => {
                    let value = step.to_be_bytes().repeat(rng.next_u32() as usize % 2_000);
                    map.insert(&key, &value);
                    model.insert(key.to_vec(), value);
                }
            }
            assert_eq!(
                map.read(&last, |_| ()).is_some(),
                model.contains_key(&last[..])
            );
            let expected = model.range(key.to_vec()..=last.to_vec()).take(4);
            assert!(
                entries(&map, &key, Bound::Included(&last), 4)
                    .iter()
                    .eq(expected)
            );
            if step % 1_000 == 0 {
                forks.push((map.fork(), model.clone()));
            }
        }
        assert!(map.view.stored.is_some());
        drop(map);
        for (fork, model) in forks {
            assert!(entries(&fork, &[], Bound::Unbounded, usize::MAX) == model);
            assert_eq!(fork.check(), Ok(()));
        }
    }

    #[test]
    fn large_range_is_removed_and_reversed_range_is_empty() {
        let mut map = DiskMap::default();
        (0..2_500_u32).for_each(|key| map.insert(&key.to_be_bytes(), &[]));
        map.remove_range(&[1], Bound::Included(&[0]));
        map.remove_range(
            &1_u32.to_be_bytes(),
            Bound::Excluded(&2_499_u32.to_be_bytes()),
        );
        let keys = entries(&map, &[], Bound::Unbounded, usize::MAX).into_keys();
        assert!(keys.eq([0_u32, 2_499].map(u32::to_be_bytes)));
    }
}
