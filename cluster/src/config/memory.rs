//! [`MemoryConfig`]: the `memory` keys, which follow the memory of the container and the machine.

use std::fs;
use std::path::Path;

use bytesize::{ByteSize, GIB, KIB, MIB};

use super::disk::Size;
use crate::error::ClusterError;

/// The buffers of a store alone take about half of this, or more.
const MIN_BUDGET: u64 = 64 * MIB;

/// Without a container's limit, the node may share the machine with other programs.
const BUDGET_WITHOUT_LIMIT: u64 = GIB;

/// Version 1 of cgroups writes a number near 2⁶³ for "no limit".
const MAX_LIMIT: u64 = 1 << 60;

/// The settings for the memory of durable entities. The guide describes them.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct MemoryConfig {
    pub(super) budget: Option<u64>,
}

impl MemoryConfig {
    /// Returns the budget in bytes. By default, at least half of the memory is left to the
    /// application, and to what the allocator wastes.
    pub(super) fn budget(self, limits: MemoryLimits) -> usize {
        let wanted = limits
            .cgroup
            .map_or(BUDGET_WITHOUT_LIMIT, |limit| limit / 2);
        let default = limits.machine.map_or(wanted, |total| wanted.min(total / 2));
        usize::try_from(self.budget.unwrap_or(default)).unwrap_or(usize::MAX)
    }

    /// Refuses a budget that the kernel would kill the process for using.
    pub(super) fn validate(self, limits: MemoryLimits) -> Result<(), ClusterError> {
        let cgroup = limits.cgroup.map(|limit| (limit, "the container"));
        let machine = limits.machine.map(|total| (total, "the machine"));
        let lowest = cgroup.into_iter().chain(machine).min();

        match (self.budget, lowest) {
            (Some(budget), Some((limit, owner))) if budget > limit => {
                let reason = format!(
                    "{} is more than the {} of {owner}; lower it, or remove this key",
                    ByteSize(budget),
                    ByteSize(limit),
                );
                Err(ClusterError::config("memory.budget", reason))
            }
            _ => Ok(()),
        }
    }
}

pub(super) fn budget(Size(bytes): Size) -> Result<u64, String> {
    if bytes < MIN_BUDGET {
        return Err(r#"use at least "64MiB""#.to_owned());
    }
    Ok(bytes)
}

/// The bytes of memory that a process can use. Only Linux reports them.
///
/// The default has no limits, for a simulated node, which must not depend on the machine.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct MemoryLimits {
    /// The lowest limit of the process's cgroup and of those above it.
    cgroup: Option<u64>,
    machine: Option<u64>,
}

impl MemoryLimits {
    pub(super) fn of_this_process() -> Self {
        Self::read(Path::new("/"))
    }

    fn read(root: &Path) -> Self {
        let kibibytes = read_number(&root.join("proc/meminfo"), "MemTotal:");
        Self {
            cgroup: cgroup_limit(root),
            machine: kibibytes.map(|total| total.saturating_mul(KIB)),
        }
    }
}

/// Returns the lowest memory limit of this process's cgroup and of those above it.
///
/// Without a cgroup namespace, a container sees the host's name for its cgroup, but has that cgroup
/// mounted as the root. The search ends there, so it finds the limit in both cases.
fn cgroup_limit(root: &Path) -> Option<u64> {
    let memberships = fs::read_to_string(root.join("proc/self/cgroup")).ok()?;

    let mut limits = Vec::new();
    for line in memberships.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let controllers = fields.next()?;
        let group = Path::new(fields.next()?.trim_start_matches('/'));

        // Version 2 lists no controllers. Version 1 also reports the limits that are not mounted.
        let sources: &[_] = if controllers.is_empty() {
            &[("memory.max", "")]
        } else if controllers.split(',').any(|name| name == "memory") {
            &[
                ("memory.limit_in_bytes", ""),
                ("memory.stat", "hierarchical_memory_limit "),
            ]
        } else {
            continue;
        };

        let mount = root.join("sys/fs/cgroup").join(controllers);
        for group in group.ancestors() {
            for (file, label) in sources {
                limits.extend(read_number(&mount.join(group).join(file), label));
            }
        }
    }

    limits.into_iter().filter(|limit| *limit < MAX_LIMIT).min()
}

/// Returns the number after `label` in the first line of the file that starts with it.
fn read_number(path: &Path, label: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(label))?;
    value.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the limits of a machine with `total` bytes and with the `files` of its cgroups.
    fn limits(total: u64, memberships: &str, files: &[(&str, &str)]) -> MemoryLimits {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };

        let meminfo = format!("MemTotal:   {} kB\nMemFree:   1 kB\n", total / KIB);
        write("proc/meminfo", &meminfo);
        write("proc/self/cgroup", memberships);
        for (path, text) in files {
            write(&format!("sys/fs/cgroup/{path}"), text);
        }

        MemoryLimits::read(root.path())
    }

    #[test]
    fn limit_is_the_lowest_of_the_own_cgroup_and_its_ancestors() {
        let version_1 = "5:cpu,cpuacct:/other\n4:memory:/docker/1f\n0::/";
        let unlimited = ("memory/memory.limit_in_bytes", "9223372036854771712");
        let inherited = "rss 1\nhierarchical_memory_limit 9\nhierarchical_memsw_limit 18\n";
        let cases: [(&str, &[(&str, &str)], _); _] = [
            ("0::/", &[("memory.max", "512\n")], Some(512)),
            ("0::/", &[("memory.max", "max\n")], None),
            (
                "0::/pod/app",
                &[("pod/memory.max", "300"), ("pod/app/memory.max", "400")],
                Some(300),
            ),
            (version_1, &[("memory/memory.limit_in_bytes", "7")], Some(7)),
            (version_1, &[unlimited], None),
            (
                version_1,
                &[unlimited, ("memory/memory.stat", inherited)],
                Some(9),
            ),
            (
                "4:cpu,memory:/",
                &[("cpu,memory/memory.stat", inherited)],
                Some(9),
            ),
        ];

        for (memberships, files, expected) in cases {
            let limits = limits(GIB, memberships, files);
            assert_eq!(limits.cgroup, expected, "{files:?}");
        }
    }

    #[test]
    fn budget_fits_the_container_and_the_machine() {
        for (machine, container, default, limit, name) in [
            (64 * GIB, None, GIB, 64 * GIB, "64.0 GiB of the machine"),
            (GIB, None, GIB / 2, GIB, "1.0 GiB of the machine"),
            (GIB, Some(8 * GIB), GIB / 2, GIB, "1.0 GiB of the machine"),
            (64 * GIB, Some(8 * GIB), 4 * GIB, 8 * GIB, "the container"),
        ] {
            let max = container.map_or_else(|| "max".to_owned(), |max: u64| max.to_string());
            let limits = limits(machine, "0::/", &[("memory.max", &max)]);
            assert_eq!(MemoryConfig::default().budget(limits) as u64, default);

            let explicit = |bytes| MemoryConfig {
                budget: Some(bytes),
            };
            assert!(explicit(limit).validate(limits).is_ok());
            assert_eq!(explicit(limit).budget(limits) as u64, limit);
            assert!(explicit(limit + 1).validate(limits).is_err());

            let error = explicit(100 * GIB)
                .validate(limits)
                .unwrap_err()
                .to_string();
            assert!(error.contains("100.0 GiB is more than"), "{error}");
            assert!(error.contains(name), "{error}");
        }
    }
}
