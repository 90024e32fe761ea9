//! [`Hosts`]: a host for each node, as far as its network is concerned.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::process;

use tokio::process::Command;

/// Network namespaces of Linux, whose cables lead to one bridge. Making them takes root, and the
/// program `ip`. What is sent where a way is cut is lost without a word, as on a broken cable.
pub struct Hosts {
    count: usize,
    /// What their names begin with, and that of the bridge.
    name: String,
    /// The ways that are cut, from whom and to whom.
    cut: BTreeSet<(usize, usize)>,
}

impl Hosts {
    pub fn start(count: usize) -> io::Result<Self> {
        let hosts = Self {
            count,
            name: format!("gr{}", process::id()),
            cut: BTreeSet::new(),
        };
        let (bridge, own) = (&hosts.name, hosts.address(count));
        ip(&format!("link add {bridge} type bridge"))?;
        ip(&format!("addr add {own}/24 dev {bridge}"))?;
        ip(&format!("link set {bridge} up"))?;
        for host in 0..count {
            let (name, own) = (hosts.name_of(host), hosts.address(host));
            ip(&format!("netns add {name}"))?;
            ip(&format!("link add {name} type veth peer eth0 netns {name}"))?;
            ip(&format!("link set {name} master {bridge} up"))?;
            ip(&format!("-n {name} addr add {own}/24 dev eth0"))?;
            ip(&format!("-n {name} link set eth0 up"))?;
            ip(&format!("-n {name} link set lo up"))?;
        }
        Ok(hosts)
    }

    fn name_of(&self, host: usize) -> String {
        format!("{}-{host}", self.name)
    }

    /// That of a host; the one after the last is this machine itself.
    pub fn address(&self, host: usize) -> String {
        // Two programs at a time hardly have the same network.
        format!("10.77.{}.{}", process::id() % 256, host + 1)
    }

    /// How a program is started on a host.
    pub fn command(&self, host: usize, program: &Path) -> Command {
        let mut command = Command::new("ip");
        let name = self.name_of(host);
        command.args(["netns", "exec", &name]).arg(program);
        command
    }

    /// Cuts the way from one to another, or mends it.
    pub fn cut(&mut self, from: usize, to: usize, is_cut: bool) -> io::Result<()> {
        let has_changed = match is_cut {
            true => self.cut.insert((from, to)),
            false => self.cut.remove(&(from, to)),
        };
        if from == to || !has_changed {
            return Ok(());
        }
        let (target, bridge) = (self.address(to), &self.name);
        let device = match from == self.count {
            true => format!("neigh replace {target} dev {bridge}"),
            false => format!("-n {} neigh replace {target} dev eth0", self.name_of(from)),
        };
        match is_cut {
            // To a card that nobody has.
            true => ip(&format!("{device} lladdr 02:00:00:00:00:01 nud permanent")),
            false => ip(&device.replace("replace", "del")),
        }
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for host in 0..self.count {
            // Its end of the cable goes with it, and so does the other one.
            let _ = ip(&format!("netns del {}", self.name_of(host)));
        }
        let _ = ip(&format!("link del {}", self.name));
    }
}

fn ip(arguments: &str) -> io::Result<()> {
    let done = process::Command::new("ip")
        .args(arguments.split(' '))
        .output()?;
    if done.status.success() {
        return Ok(());
    }
    let why = String::from_utf8_lossy(&done.stderr);
    Err(io::Error::other(format!("ip {arguments}: {}", why.trim())))
}
