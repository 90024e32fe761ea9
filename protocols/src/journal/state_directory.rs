//! [`StateDirectory`]: the files that replicas keep next to their journals.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::{fs, io};

use parking_lot::Mutex;

use crate::descriptors::with_descriptor;

/// The [directory](super::Storage::directory) of a storage, with a subdirectory per journal.
#[derive(Debug)]
#[doc(hidden)]
pub struct StateDirectory {
    path: PathBuf,
    /// The paths below which nothing may be deleted, because a backup needs it.
    retained: Mutex<Vec<Weak<Path>>>,
}

impl StateDirectory {
    pub(super) fn new(path: PathBuf) -> Arc<Self> {
        let retained = Mutex::default();
        Arc::new(Self { path, retained })
    }

    #[doc(hidden)]
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the subdirectory of the journal with the ID `journal`.
    pub(crate) fn of_journal(&self, journal: u64) -> PathBuf {
        self.path.join(format!("{journal:016x}"))
    }

    /// Keeps [`remove`](Self::remove) from deleting anything in `path` until the result is dropped.
    pub(crate) fn retain(&self, path: &Path) -> Arc<Path> {
        let path = Arc::from(path);
        let mut retained = self.retained.lock();
        retained.retain(|path| path.strong_count() > 0);
        retained.push(Arc::downgrade(&path));
        path
    }

    /// Deletes the directory at `path` unless any of it is retained, and returns whether it did.
    pub(crate) fn remove(&self, path: &Path) -> io::Result<bool> {
        let overlaps =
            |retained: Arc<Path>| path.starts_with(&retained) || retained.starts_with(path);
        let is_retained = |retained: &Weak<Path>| retained.upgrade().is_some_and(overlaps);
        if self.retained.lock().iter().any(is_retained) {
            return Ok(false);
        }

        // Renamed first, so that a reader finds all of it or nothing.
        let mut name = std::ffi::OsString::from("deleted");
        name.extend(path.file_name());
        let renamed = path.with_file_name(name);

        let remove = |()| with_descriptor(|| fs::remove_dir_all(&renamed));
        match fs::rename(path, &renamed).and_then(remove) {
            // Windows cannot rename a directory while a reader has one of its files open.
            Err(error) if cfg!(windows) && error.kind() == io::ErrorKind::PermissionDenied => {
                Ok(false)
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(true),
        }
    }
}
