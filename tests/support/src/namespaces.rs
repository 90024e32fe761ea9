//! [`Namespaces`]: a Linux network namespace for each node.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::process::{self, Command};

/// The port on which nodes listen inside their namespaces.
const PORT: u16 = 7_000;

/// Linux network namespaces connected to one bridge by veth pairs. Creating them requires root and
/// the `ip` command. A blocked link drops packets silently.
pub struct Namespaces {
    count: usize,
    /// The name of the bridge, which is also the prefix of the namespace names.
    prefix: String,
    /// The blocked links, as `(from, to)` pairs.
    blocked_links: BTreeSet<(usize, usize)>,
}

impl Namespaces {
    pub fn create(count: usize) -> io::Result<Self> {
        let namespaces = Self {
            count,
            prefix: format!("gr{}", process::id()),
            blocked_links: BTreeSet::new(),
        };

        let bridge = &namespaces.prefix;
        let address = namespaces.ip_address(count);
        ip(&format!("link add {bridge} type bridge"))?;
        ip(&format!("addr add {address}/24 dev {bridge}"))?;
        ip(&format!("link set {bridge} up"))?;

        for host in 0..count {
            let name = namespaces.namespace_name(host);
            let address = namespaces.ip_address(host);
            ip(&format!("netns add {name}"))?;
            ip(&format!("link add {name} type veth peer eth0 netns {name}"))?;
            ip(&format!("link set {name} master {bridge} up"))?;
            ip(&format!("-n {name} addr add {address}/24 dev eth0"))?;
            ip(&format!("-n {name} link set eth0 up"))?;
            ip(&format!("-n {name} link set lo up"))?;
        }

        Ok(namespaces)
    }

    fn namespace_name(&self, host: usize) -> String {
        format!("{}-{host}", self.prefix)
    }

    /// Returns the IP address of `host`. The index `count` refers to the root namespace.
    pub fn ip_address(&self, host: usize) -> String {
        // Derive the subnet from the pid, so that concurrent runs are unlikely to collide.
        format!("10.77.{}.{}", process::id() % 256, host + 1)
    }

    /// Returns the address on which `host` listens, and at which all others reach it.
    pub fn address(&self, host: usize) -> String {
        format!("{}:{PORT}", self.ip_address(host))
    }

    /// Returns the [`address`](Self::address) of each host.
    pub fn addresses(&self) -> Vec<String> {
        (0..self.count).map(|host| self.address(host)).collect()
    }

    /// Returns a command that runs `program` in the namespace of `host`.
    pub fn command(&self, host: usize, program: &Path) -> Command {
        let mut command = Command::new("ip");
        let name = self.namespace_name(host);
        command.args(["netns", "exec", &name]).arg(program);
        command
    }

    /// Blocks the links for which `is_blocked(from, to)` is true, and unblocks the others.
    pub fn block_links(&mut self, is_blocked: impl Fn(usize, usize) -> bool) -> io::Result<()> {
        for from in 0..=self.count {
            for to in 0..self.count {
                self.set_blocked(from, to, is_blocked(from, to))?;
            }
        }
        Ok(())
    }

    /// Blocks or unblocks packets from `from` to `to`.
    fn set_blocked(&mut self, from: usize, to: usize, is_blocked: bool) -> io::Result<()> {
        let has_changed = if is_blocked {
            self.blocked_links.insert((from, to))
        } else {
            self.blocked_links.remove(&(from, to))
        };
        if from == to || !has_changed {
            return Ok(());
        }

        let target = self.ip_address(to);
        let bridge = &self.prefix;
        let device = if from == self.count {
            format!("neigh replace {target} dev {bridge}")
        } else {
            format!(
                "-n {} neigh replace {target} dev eth0",
                self.namespace_name(from)
            )
        };

        if is_blocked {
            // Map the target to an unused MAC address, so that its packets are dropped.
            ip(&format!("{device} lladdr 02:00:00:00:00:01 nud permanent"))
        } else {
            ip(&device.replace("replace", "del"))
        }
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        for host in 0..self.count {
            // Deleting a namespace also deletes both ends of its veth pair.
            let _ = ip(&format!("netns del {}", self.namespace_name(host)));
        }
        let _ = ip(&format!("link del {}", self.prefix));
    }
}

fn ip(arguments: &str) -> io::Result<()> {
    let output = Command::new("ip").args(arguments.split(' ')).output()?;
    if output.status.success() {
        return Ok(());
    }

    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!(
        "ip {arguments}: {}",
        stderr.trim()
    )))
}
