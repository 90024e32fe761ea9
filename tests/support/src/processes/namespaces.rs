//! [`Namespaces`]: a host for each node, as far as its network is concerned.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::process;

use tokio::process::Command;

/// Network namespaces of Linux, whose cables lead to one bridge. Making them takes root, and the
/// program `ip`. What is sent where a way is cut is lost without a word, as on a broken cable.
pub struct Namespaces {
    count: usize,
    /// What their names begin with, and that of the bridge.
    prefix: String,
    /// The ways that are cut, from whom and to whom.
    blocked_links: BTreeSet<(usize, usize)>,
}

impl Namespaces {
    pub fn create(count: usize) -> io::Result<Self> {
        let namespaces = Self {
            count,
            prefix: format!("gr{}", process::id()),
            blocked_links: BTreeSet::new(),
        };
        let (bridge, address) = (&namespaces.prefix, namespaces.address(count));
        ip(&format!("link add {bridge} type bridge"))?;
        ip(&format!("addr add {address}/24 dev {bridge}"))?;
        ip(&format!("link set {bridge} up"))?;
        for host in 0..count {
            let (name, address) = (namespaces.namespace_name(host), namespaces.address(host));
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

    /// That of a host; the one after the last is this machine itself.
    pub fn address(&self, host: usize) -> String {
        // Two programs at a time hardly have the same network.
        format!("10.77.{}.{}", process::id() % 256, host + 1)
    }

    /// How a program is started on a host.
    pub fn command(&self, host: usize, program: &Path) -> Command {
        let mut command = Command::new("ip");
        let name = self.namespace_name(host);
        command.args(["netns", "exec", &name]).arg(program);
        command
    }

    /// Cuts the way from one to another, or mends it.
    pub fn set_blocked(&mut self, from: usize, to: usize, is_blocked: bool) -> io::Result<()> {
        let has_changed = match is_blocked {
            true => self.blocked_links.insert((from, to)),
            false => self.blocked_links.remove(&(from, to)),
        };
        if from == to || !has_changed {
            return Ok(());
        }
        let (target, bridge) = (self.address(to), &self.prefix);
        let device = match from == self.count {
            true => format!("neigh replace {target} dev {bridge}"),
            false => format!(
                "-n {} neigh replace {target} dev eth0",
                self.namespace_name(from)
            ),
        };
        match is_blocked {
            // To a card that nobody has.
            true => ip(&format!("{device} lladdr 02:00:00:00:00:01 nud permanent")),
            false => ip(&device.replace("replace", "del")),
        }
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        for host in 0..self.count {
            // Its end of the cable goes with it, and so does the other one.
            let _ = ip(&format!("netns del {}", self.namespace_name(host)));
        }
        let _ = ip(&format!("link del {}", self.prefix));
    }
}

fn ip(arguments: &str) -> io::Result<()> {
    let output = process::Command::new("ip")
        .args(arguments.split(' '))
        .output()?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!(
        "ip {arguments}: {}",
        stderr.trim()
    )))
}
