//! [`MemoryConfig`]: the `memory` keys, whose default follows the limit of the container.

use std::fs;
use std::path::Path;

use bytesize::{GIB, MIB};

use super::disk::Size;

/// The buffers of a store alone take about half of this, or more.
const MIN_BUDGET: u64 = 64 * MIB;

const BUDGET_WITHOUT_LIMIT: u64 = GIB;

/// Version 1 of cgroups writes a number near 2⁶³ for "no limit".
const MAX_LIMIT: u64 = 1 << 60;

/// The settings for the memory of durable entities. The guide describes them.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct MemoryConfig {
    pub(super) budget: Option<u64>,
}

impl MemoryConfig {
    /// The settings of a simulated node, which must not depend on the machine.
    #[cfg(feature = "testkit")]
    pub(crate) fn without_container(self) -> Self {
        let budget = self.budget.or(Some(BUDGET_WITHOUT_LIMIT));
        Self { budget }
    }

    /// Returns the budget in bytes. By default, half of the container's memory is left to the
    /// application, and to what the allocator wastes.
    pub(crate) fn budget(self) -> usize {
        let default = || match container_limit(Path::new("/")) {
            Some(limit) => limit / 2,
            None => BUDGET_WITHOUT_LIMIT,
        };
        usize::try_from(self.budget.unwrap_or_else(default)).unwrap_or(usize::MAX)
    }
}

pub(super) fn budget(Size(bytes): Size) -> Result<u64, String> {
    if bytes < MIN_BUDGET {
        return Err(r#"use at least "64MiB""#.to_owned());
    }
    Ok(bytes)
}

/// Returns the lowest memory limit of this process's cgroup and of those above it.
///
/// Without a cgroup namespace, a container sees the host's name for its cgroup, but has that cgroup
/// mounted as the root. The search ends there, so it finds the limit in both cases.
fn container_limit(root: &Path) -> Option<u64> {
    let memberships = fs::read_to_string(root.join("proc/self/cgroup")).ok()?;

    let mut limits = Vec::new();
    for line in memberships.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (mount, file) = match fields.next()? {
            "" => ("sys/fs/cgroup", "memory.max"),
            "memory" => ("sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            _ => continue,
        };

        for group in Path::new(fields.next()?.trim_start_matches('/')).ancestors() {
            let text = fs::read_to_string(root.join(mount).join(group).join(file));
            limits.extend(text.ok().and_then(|text| text.trim().parse::<u64>().ok()));
        }
    }

    limits.into_iter().filter(|limit| *limit < MAX_LIMIT).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_is_the_lowest_of_the_own_cgroup_and_its_ancestors() {
        let version_1 = "5:cpu,cpuacct:/other\n4:memory:/docker/1f\n0::/";
        let no_limit = "9223372036854771712";
        let cases: [(&str, &[(&str, &str)], _); _] = [
            ("0::/", &[("memory.max", "512\n")], Some(512)),
            ("0::/", &[("memory.max", "max\n")], None),
            (
                "0::/pod/app",
                &[("pod/memory.max", "300"), ("pod/app/memory.max", "400")],
                Some(300),
            ),
            (version_1, &[("memory/memory.limit_in_bytes", "7")], Some(7)),
            (
                version_1,
                &[("memory/memory.limit_in_bytes", no_limit)],
                None,
            ),
        ];

        for (memberships, files, expected) in cases {
            let root = tempfile::tempdir().unwrap();
            let write = |path: &str, text| {
                let path = root.path().join(path);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            };

            write("proc/self/cgroup", memberships);
            for (path, text) in files {
                write(&format!("sys/fs/cgroup/{path}"), text);
            }
            assert_eq!(container_limit(root.path()), expected, "{files:?}");
        }
    }
}
