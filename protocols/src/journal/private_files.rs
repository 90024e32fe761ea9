//! Files and directories that only their owner can access. Any release can change this module.
//!
//! # Design
//!
//! Each one gets its mode from the call that creates it, because whoever opens a file before a
//! `chmod` can read it for good. No mode depends on that of the directory around it, which a user
//! may have made and may share. On systems other than Unix, they inherit their permissions.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
#[cfg(unix)]
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf, absolute};

use tempfile::NamedTempFile;

#[cfg(unix)]
const FILE_MODE: u32 = 0o600;
#[cfg(unix)]
const DIRECTORY_MODE: u32 = 0o700;

/// Returns options with which a new file is private.
#[must_use]
pub fn options() -> OpenOptions {
    let mut options = File::options();
    #[cfg(unix)]
    options.mode(FILE_MODE);
    options
}

/// Creates the file at `path`, which must not exist.
pub fn create_file(path: &Path) -> io::Result<File> {
    options().read(true).write(true).create_new(true).open(path)
}

/// Creates the directory at `path`. An existing one keeps its mode.
pub fn create_directory(path: &Path) -> io::Result<()> {
    // Other users may need the parents, so those get the default mode.
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }

    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    builder.mode(DIRECTORY_MODE);
    builder.recursive(true).create(path)
}

/// Returns a builder of private temporary directories.
#[must_use]
pub fn temporary_directory() -> tempfile::Builder<'static, 'static> {
    let mut builder = tempfile::Builder::new();
    #[cfg(unix)]
    builder.permissions(fs::Permissions::from_mode(DIRECTORY_MODE));
    builder
}

/// Takes all access to `path` from other users. Call it only for what Greenroom has created.
///
/// It leaves a symbolic link alone, because the user has made its target. Some volumes refuse the
/// change, so an error should not stop the caller.
pub fn restrict(path: &Path) -> io::Result<()> {
    #[cfg(unix)]
    {
        const GROUP_AND_OTHERS: u32 = 0o077;

        let metadata = fs::symlink_metadata(path)?;
        let mode = metadata.permissions().mode();
        if !metadata.is_symlink() && mode & GROUP_AND_OTHERS != 0 {
            fs::set_permissions(path, fs::Permissions::from_mode(mode & !GROUP_AND_OTHERS))?;
        }
    }

    #[cfg(not(unix))]
    let _ = path;

    Ok(())
}

/// A private file that gets its name once it is complete. It is deleted if it is dropped before.
///
/// Until then, it is in the same directory, with the suffix `.partial`.
#[derive(Debug)]
pub struct PartialFile {
    file: NamedTempFile,
    destination: PathBuf,
}

/// What [`PartialFile::finish`] does if a file already has the name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IfExists {
    /// Fails with [`AlreadyExists`](io::ErrorKind::AlreadyExists), and keeps that file.
    Fail,
    /// Replaces that file.
    Replace,
}

impl PartialFile {
    /// Creates the file that will be named `destination`.
    pub fn create(destination: &Path) -> io::Result<Self> {
        let destination = absolute(destination)?;
        let file = tempfile::Builder::new()
            .suffix(".partial")
            .make_in(directory_of(&destination), create_file)?;

        Ok(Self { file, destination })
    }

    /// Returns the temporary path.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.file.path()
    }

    /// Makes the file durable under its name. The check for an existing file and the renaming are
    /// one step.
    pub fn finish(self, if_exists: IfExists) -> io::Result<()> {
        self.file.as_file().sync_all()?;

        match if_exists {
            IfExists::Fail => self.file.persist_noclobber(&self.destination)?,
            IfExists::Replace => self.file.persist(&self.destination)?,
        };

        // The new name is durable only once the directory is synced.
        if cfg!(unix) {
            File::open(directory_of(&self.destination))?.sync_all()?;
        }
        Ok(())
    }
}

impl Write for PartialFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Returns the directory of the absolute `path`.
fn directory_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}
