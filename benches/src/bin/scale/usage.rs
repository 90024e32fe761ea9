//! [`Usage`]: the CPU time and the writes of this process, and the disk space of a directory.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

use rustix::time::{ClockId, clock_gettime};

/// The resources that all threads of this process have used since its start.
#[derive(Clone, Copy)]
pub struct Usage {
    /// User and system time. Unlike `/proc/self/stat`, it is precise enough for a short start.
    pub cpu_seconds: f64,
    /// The bytes passed to `write` and similar calls (`wchar`).
    pub written: f64,
    /// The bytes of the pages that became dirty (`write_bytes`). It overstates small writes.
    pub dirtied: f64,
}

impl Usage {
    pub fn now() -> io::Result<Self> {
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        let counters = fs::read_to_string("/proc/self/io")?;
        let counter = |name: &str| {
            let value = counters.lines().find_map(|line| line.strip_prefix(name));
            let value = value.and_then(|value| value.trim().parse().ok());
            value.ok_or_else(|| io::Error::other(format!("/proc/self/io has no {name}")))
        };

        Ok(Self {
            cpu_seconds: cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9,
            written: counter("wchar:")?,
            dirtied: counter("write_bytes:")?,
        })
    }

    /// Returns the usage since `before`, divided by `count`.
    pub fn per(self, count: u64, before: Self) -> Self {
        Self {
            cpu_seconds: (self.cpu_seconds - before.cpu_seconds) / count as f64,
            written: (self.written - before.written) / count as f64,
            dirtied: (self.dirtied - before.dirtied) / count as f64,
        }
    }
}

/// Returns the bytes allocated to the files below `directory`, and to the files without a name
/// that this process has open. A file with several hard links counts once.
pub fn disk_space(directory: &Path) -> io::Result<u64> {
    let mut blocks = BTreeMap::new();
    let mut directories = vec![directory.to_owned()];
    while let Some(directory) = directories.pop() {
        // A compaction or a snapshot can delete files and directories meanwhile.
        let entries = match fs::read_dir(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries?,
        };

        for entry in entries.flatten() {
            match entry.metadata() {
                Ok(file) if file.is_dir() => directories.push(entry.path()),
                Ok(file) => _ = blocks.insert(file.ino(), file.blocks()),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
    }

    let open = fs::read_dir("/proc/self/fd")?.flatten();
    let open = open.filter_map(|entry| fs::metadata(entry.path()).ok());
    let unnamed = open.filter(|file| file.is_file() && file.nlink() == 0);
    blocks.extend(unnamed.map(|file| (file.ino(), file.blocks())));

    Ok(512 * blocks.values().sum::<u64>())
}

#[test]
fn hard_links_count_once() -> io::Result<()> {
    use std::io::Write as _;

    let directory = tempfile::tempdir()?;
    let path = directory.path();
    fs::create_dir(path.join("nested"))?;

    let empty = disk_space(path)?;
    let mut file = fs::File::create(path.join("nested/file"))?;
    file.write_all(&[1; 10_000])?;
    file.sync_all()?;

    let with_file = disk_space(path)?;
    assert!(with_file > empty);

    fs::hard_link(path.join("nested/file"), path.join("link"))?;
    assert_eq!(disk_space(path)?, with_file);

    Ok(())
}
