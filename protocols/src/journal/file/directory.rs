//! [`Directory`]: the file operations of a [`FileStorage`](super::FileStorage).

use std::fmt::Debug;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
#[cfg(unix)]
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf, absolute};

use crate::descriptors::Reserve;
use crate::journal::private_files;

/// The file that is locked while the storage is open.
pub(super) const LOCK: &str = "lock";

/// The number of files that stay open: the manifest, the newest and the oldest segment, and a few
/// for reads.
const MAX_OPEN_FILES: usize = 8;

/// The files of a [`FileStorage`](super::FileStorage). Implement it to simulate a faulty disk, and
/// pass it to [`FileStorage::with_directory`](super::FileStorage::with_directory).
///
/// On power loss, each unsynced sector of 512 bytes may be written or not, in any order. A sector
/// that was never written reads as zeros.
#[expect(
    clippy::missing_errors_doc,
    reason = "each method returns the error of the file system"
)]
pub trait Directory: Debug + Send + 'static {
    /// Returns the path by which errors name the directory.
    fn path(&self) -> &Path;

    /// Returns the name of each file, and its length in bytes.
    fn list(&mut self) -> io::Result<Vec<(String, u64)>>;

    /// Creates an empty file, which must not exist.
    fn create(&mut self, file: &str) -> io::Result<()>;

    /// Deletes a file.
    fn remove(&mut self, file: &str) -> io::Result<()>;

    /// Makes all earlier creations and deletions durable.
    fn sync_directory(&mut self) -> io::Result<()>;

    /// Fills `buffer` with the bytes at `offset`. Fails if the file ends first.
    fn read(&mut self, file: &str, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Writes all of `data` at `offset`, and extends the file if necessary.
    fn write(&mut self, file: &str, offset: u64, data: &[u8]) -> io::Result<()>;

    /// Shortens a file to `length` bytes.
    fn truncate(&mut self, file: &str, length: u64) -> io::Result<()>;

    /// Makes the content and the length of a file durable.
    fn sync(&mut self, file: &str) -> io::Result<()>;
}

/// Whether a storage may change its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    ReadOnly,
    ReadWrite,
}

/// A locked directory of the operating system.
#[derive(Debug)]
pub(super) struct OsDirectory {
    path: PathBuf,
    is_writable: bool,
    lock: File,
    /// The open files. The most recently used one is last.
    files: Vec<(String, File)>,
    /// Enough to fill `files`, and to open one more before another is closed.
    reserve: Reserve,
}

impl OsDirectory {
    /// Locks the directory at `path`. With write access, it is created if necessary.
    pub(super) fn open(path: &Path, access: Access) -> io::Result<Self> {
        // Files are opened later, when the working directory may have changed.
        let path = absolute(path)?;
        if path.is_file() {
            return Err(io::Error::new(
                ErrorKind::NotADirectory,
                "it is a file, not a directory",
            ));
        }

        let is_writable = access == Access::ReadWrite;
        if is_writable && !path.join(LOCK).exists() {
            create(&path)?;
        }

        let mut options = private_files::options();
        options.read(true).write(is_writable).create(is_writable);
        let lock = options.open(path.join(LOCK))?;

        let locked = if is_writable {
            lock.try_lock()
        } else {
            lock.try_lock_shared()
        };
        locked.map_err(|error| match error {
            TryLockError::WouldBlock => {
                io::Error::new(ErrorKind::ResourceBusy, "the storage is already open")
            }
            TryLockError::Error(error) => error,
        })?;

        Ok(Self {
            path,
            is_writable,
            lock,
            files: Vec::new(),
            reserve: Reserve::new(MAX_OPEN_FILES + 1),
        })
    }

    fn file(&mut self, name: &str) -> io::Result<&File> {
        let entry = match self.files.iter().position(|(open, _)| open == name) {
            Some(position) => self.files.remove(position),
            None => {
                let mut options = File::options();
                options.read(true).write(self.is_writable);
                let file = self.reserve.run(|| options.open(self.path.join(name)))?;
                (name.to_owned(), file)
            }
        };

        if self.files.len() == MAX_OPEN_FILES {
            self.files.remove(0);
            self.reserve.refill();
        }

        let (_, file) = self.files.push_mut(entry);
        Ok(file)
    }
}

/// Durably creates the directory at `path`.
fn create(path: &Path) -> io::Result<()> {
    private_files::create_directory(path)?;

    // Any ancestor may be new. An error is ignored, because an ancestor that cannot be synced, such
    // as a read-only root, existed before.
    for ancestor in path.ancestors().skip(1) {
        drop(sync_directory(ancestor));
    }

    Ok(())
}

fn sync_directory(path: &Path) -> io::Result<()> {
    if cfg!(unix) {
        File::open(path)?.sync_all()?;
    }
    Ok(())
}

/// The positional I/O of Unix, for other systems.
#[cfg(not(unix))]
trait FileExt: io::Read + io::Write + io::Seek + Sized {
    fn read_exact_at(mut self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.seek(io::SeekFrom::Start(offset))?;
        self.read_exact(buffer)
    }

    fn write_all_at(mut self, data: &[u8], offset: u64) -> io::Result<()> {
        self.seek(io::SeekFrom::Start(offset))?;
        self.write_all(data)
    }
}

#[cfg(not(unix))]
impl FileExt for &File {}

impl Directory for OsDirectory {
    fn path(&self) -> &Path {
        &self.path
    }

    fn list(&mut self) -> io::Result<Vec<(String, u64)>> {
        let describe = |entry: io::Result<fs::DirEntry>| {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            // On Windows, the length in a directory entry can be out of date.
            Ok((name, fs::symlink_metadata(entry.path())?.len()))
        };
        fs::read_dir(&self.path)?.map(describe).collect()
    }

    fn create(&mut self, file: &str) -> io::Result<()> {
        self.reserve
            .run(|| private_files::create_file(&self.path.join(file)).map(drop))
    }

    fn remove(&mut self, file: &str) -> io::Result<()> {
        self.files.retain(|(open, _)| open != file);
        self.reserve.refill();
        fs::remove_file(self.path.join(file))
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        self.reserve.run(|| sync_directory(&self.path))
    }

    fn read(&mut self, file: &str, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file(file)?.read_exact_at(buffer, offset)
    }

    fn write(&mut self, file: &str, offset: u64, data: &[u8]) -> io::Result<()> {
        self.file(file)?.write_all_at(data, offset)
    }

    fn truncate(&mut self, file: &str, length: u64) -> io::Result<()> {
        self.file(file)?.set_len(length)
    }

    fn sync(&mut self, file: &str) -> io::Result<()> {
        self.file(file)?.sync_data()
    }
}

impl Drop for OsDirectory {
    fn drop(&mut self) {
        // Closing is not enough while a forked child still shares the descriptor.
        drop(self.lock.unlock());
    }
}
