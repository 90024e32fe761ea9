//! [`Rig`]: a cluster of `test_node` processes.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU8, Ordering};

use greenroom_support::programs::example;
use greenroom_support::wait::eventually;
use rustix::process::{Signal, WaitId, WaitIdOptions, waitid};
use tempfile::TempDir;

use crate::cli::{Cli, TOKEN};
use crate::http::{self, send};
use crate::process::{DEADLINE, Log, NodeProcess};

/// One node, whose addresses stay the same across restarts.
pub struct Node {
    pub address: SocketAddr,
    pub http: SocketAddr,
    pub admin: SocketAddr,
    process: Option<NodeProcess>,
    log: Log,
    /// The length of the log when the process was started.
    log_start: usize,
}

/// Nodes named `n1`, `n2` and so on, which are killed when the rig is dropped. If a test fails, the
/// end of each node's log is printed.
pub struct Rig {
    pub dir: TempDir,
    pub nodes: BTreeMap<String, Node>,
    /// The configuration keys for the nodes that start from now on.
    pub settings: BTreeMap<&'static str, String>,
    /// Further environment variables for those nodes.
    pub env: BTreeMap<&'static str, String>,
    /// Their program.
    pub program: PathBuf,
    pub client: reqwest::Client,
}

/// Returns the path of the example `name`.
pub fn program(name: &str) -> PathBuf {
    example(name).get_program().into()
}

/// Returns a loopback address that no other rig uses, so that nothing takes the ports of a stopped
/// node. Systems other than Linux may have only one.
fn private_ip() -> Ipv4Addr {
    static NEXT: AtomicU8 = AtomicU8::new(2);
    let [.., high, low] = std::process::id().to_be_bytes();
    let ip = Ipv4Addr::new(127, high, low, NEXT.fetch_add(1, Ordering::Relaxed));
    TcpListener::bind((ip, 0)).map_or(Ipv4Addr::LOCALHOST, |_| ip)
}

impl Rig {
    /// Prepares `count` nodes with writable admin APIs, of which the first `voters` are voters.
    pub fn new(count: usize, voters: usize) -> Self {
        let ip = private_ip();
        let mut listeners = Vec::new();
        let mut address = || {
            let listener = TcpListener::bind((ip, 0)).expect("bind a free port");
            let address = listener.local_addr().expect("a bound address");
            listeners.push(listener);
            address
        };

        let dir = TempDir::new().expect("create a directory");
        let nodes = (1..=count).map(|number| {
            let name = format!("n{number}");
            let node = Node {
                address: address(),
                http: address(),
                admin: address(),
                process: None,
                log: Log::new(dir.path(), &name),
                log_start: 0,
            };
            (name, node)
        });

        let settings = [
            ("admin.token", TOKEN),
            ("admin.allow_writes", "true"),
            ("sharding.shard_count", "16"),
        ];

        let mut rig = Self {
            nodes: nodes.collect(),
            dir,
            settings: settings.map(|(key, value)| (key, value.to_owned())).into(),
            env: BTreeMap::new(),
            program: program("test_node"),
            client: http::client(DEADLINE),
        };

        let voters: Vec<_> = (1..=voters).map(|number| format!("n{number}")).collect();
        rig.set_voters(&voters);
        rig
    }

    /// Sets `cluster.voters`, or removes the key if there are no `names`.
    pub fn set_voters(&mut self, names: &[impl AsRef<str>]) {
        let entry = |name: &str| format!("{name}={}", self.nodes[name].address);
        let voters: Vec<_> = names.iter().map(|name| entry(name.as_ref())).collect();
        match voters.is_empty() {
            true => self.settings.remove("cluster.voters"),
            false => self.settings.insert("cluster.voters", voters.join(",")),
        };
    }

    /// Preloads `faulty_host.c` into the nodes. Files in the rig's directory control it.
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    pub fn install_faulty_hosts(&mut self) {
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/src/faulty_host.c");
        let library = self.dir.path().join("faulty_host.so").display().to_string();

        // Rust already requires `cc`, for linking.
        let arguments = ["-shared", "-fPIC", source, "-o", &library, "-ldl"];
        let status = Command::new("cc").args(arguments).status();
        assert!(status.expect("run cc").success(), "cc failed");

        let env = [("LD_PRELOAD", library), ("NODE", "{node}".to_owned())];
        self.env.extend(env);
    }

    pub fn process(&self, name: &str) -> &NodeProcess {
        let process = self.nodes[name].process.as_ref();
        process.expect("the node was started")
    }

    fn take_process(&mut self, name: &str) -> NodeProcess {
        let node = self.nodes.get_mut(name).expect("a known node");
        node.process.take().expect("the node was started")
    }

    pub fn data_dir(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns what all runs of the node have logged.
    pub fn log(&self, name: &str) -> String {
        self.nodes[name].log.read()
    }

    /// Starts the process of a node, without waiting for it. `{node}` in a setting is its name.
    pub fn spawn(&mut self, name: &str) {
        let node = self.nodes.get_mut(name).expect("a known node");
        node.log_start = node.log.read().len();

        let mut command = Command::new(&self.program);
        let own = [
            ("node.name", name.to_owned()),
            ("node.data_dir", name.to_owned()),
            ("node.listen", node.address.to_string()),
            ("admin.listen", node.admin.to_string()),
        ];

        for (key, value) in own.into_iter().chain(self.settings.clone()) {
            let variable = format!("GREENROOM__{}", key.to_uppercase().replace('.', "__"));
            command.env(variable, value.replace("{node}", name));
        }

        for (variable, value) in &self.env {
            command.env(variable, value.replace("{node}", name));
        }

        command.args(["--http", &node.http.to_string()]);
        command.current_dir(self.dir.path());
        node.process = Some(NodeProcess::spawn_with_log(command, &node.log));
    }

    /// Starts nodes, and waits until they are ready and serve requests.
    pub async fn start(&mut self, names: &[&str]) {
        names.iter().for_each(|name| self.spawn(name));
        for name in names {
            let is_serving = async || self.is_serving(name).await;
            eventually(&format!("{name} is ready"), is_serving).await;
        }
    }

    pub async fn is_serving(&self, name: &str) -> bool {
        self.get(name, "/counters/probe").await.0 == 200 && self.get(name, "/readyz").await.0 == 200
    }

    pub fn has_exited(&self, name: &str) -> bool {
        // The process stays a zombie, so that its status can still be collected.
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let status = waitid(WaitId::Pid(self.process(name).pid()), options);
        status.expect("the node is a child").is_some()
    }

    /// Sends `signal` to a node, and returns whether it then exits with 0.
    pub async fn stop(&mut self, name: &str, signal: Signal) -> bool {
        self.take_process(name).stop(signal).await.success()
    }

    /// Waits until a node exits with 1 by itself, and returns what this run has logged.
    pub async fn failure(&mut self, name: &str) -> String {
        assert_eq!(self.take_process(name).exited().await.code(), Some(1));
        self.log(name).split_off(self.nodes[name].log_start)
    }

    pub async fn kill(&mut self, name: &str) {
        self.stop(name, Signal::KILL).await;
    }

    /// Returns the command with the node as its endpoint.
    pub fn cli(&self, name: &str) -> Cli {
        Cli::at(&format!("http://{}", self.nodes[name].admin))
    }

    pub async fn get(&self, name: &str, path: &str) -> (u16, String) {
        let url = format!("http://{}{path}", self.nodes[name].http);
        send(self.client.get(url)).await
    }

    /// Adds 1 to `counter` exactly once, and returns its value. `key` identifies the increment.
    pub async fn increment(&self, name: &str, counter: &str, key: &str) -> u64 {
        let url = format!("http://{}/counters/{counter}", self.nodes[name].http);
        let mut value = None;
        let is_acknowledged = async || {
            let (status, body) = send(self.client.post(&url).header("idempotency-key", key)).await;
            value = body.parse().ok().filter(|_| status == 200);
            value.is_some()
        };
        eventually("the increment is acknowledged", is_acknowledged).await;

        value.expect("the increment was acknowledged")
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        for name in self.nodes.keys().filter(|_| std::thread::panicking()) {
            let log = self.log(name);
            let lines: Vec<_> = log.lines().collect();
            let end = &lines[lines.len().saturating_sub(25)..];
            eprintln!("--- {name}\n{}", end.join("\n"));
        }
    }
}
