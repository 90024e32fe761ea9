//! [`ScratchDirectory`]: a temporary directory that is also deleted after a crash.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use greenroom_protocols::journal::private_files;
use tempfile::TempDir;

const PREFIX: &str = "greenroom-state-";

/// The file that is locked while the directory is in use.
const LOCK: &str = "lock";

/// A directory that is deleted when it is dropped, or else when another is created next to it.
pub(super) struct ScratchDirectory {
    directory: TempDir,
    _lock: File,
}

impl ScratchDirectory {
    pub(super) fn create(parent: &Path) -> io::Result<Self> {
        delete_abandoned(parent)?;

        let directory = private_files::temporary_directory()
            .prefix(PREFIX)
            .tempdir_in(parent)?;

        // The file gets its name once it is locked, so that no other process finds it unlocked.
        let unnamed = directory.path().join("lock.new");
        let lock = private_files::create_file(&unnamed)?;
        lock.lock()?;
        fs::rename(unnamed, directory.path().join(LOCK))?;

        Ok(Self {
            directory,
            _lock: lock,
        })
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }
}

/// Deletes the scratch directories in `parent` that no process has locked.
pub(crate) fn delete_abandoned(parent: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(parent) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };

    for entry in entries {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && let Ok(lock) = File::open(entry.path().join(LOCK))
            && lock.try_lock().is_ok()
        {
            // It may belong to another user, or be deleted by another replica.
            drop(fs::remove_dir_all(entry.path()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_abandoned_directories_are_deleted() {
        let parent = tempfile::tempdir().unwrap();
        let create = || ScratchDirectory::create(parent.path()).unwrap();
        let used = create();
        let other = parent.path().join("other");
        let abandoned = parent.path().join(format!("{PREFIX}abandoned"));
        for directory in [&other, &abandoned] {
            fs::create_dir(directory).unwrap();
            File::create(directory.join(LOCK)).unwrap();
        }

        let _new = create();
        let exist = [used.path(), &other, &abandoned].map(Path::exists);
        assert_eq!(exist, [true, true, false]);
    }
}
