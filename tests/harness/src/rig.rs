//! [`Rig`]: a cluster of `test_node` processes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use greenroom_support::child::Process;
use greenroom_support::programs::example;
use greenroom_support::wait::eventually;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::cli::{Cli, TOKEN};
use crate::http::{self, send};

/// How long any condition may take on a starved machine.
pub const DEADLINE: Duration = Duration::from_secs(120);

/// One node, whose addresses stay the same across restarts.
pub struct Node {
    pub address: SocketAddr,
    pub http: SocketAddr,
    pub admin: SocketAddr,
    process: Option<Process>,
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

        let nodes = (1..=count).map(|number| {
            let node = Node {
                address: address(),
                http: address(),
                admin: address(),
                process: None,
                log_start: 0,
            };
            (format!("n{number}"), node)
        });

        let settings = [
            ("admin.token", TOKEN),
            ("admin.allow_writes", "true"),
            ("sharding.shard_count", "16"),
        ];

        let mut rig = Self {
            dir: TempDir::new().expect("create a directory"),
            nodes: nodes.collect(),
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

    pub fn pid(&self, name: &str) -> Pid {
        let id = self.nodes[name].process.as_ref().map(Process::id);
        let pid = id.and_then(|id| Pid::from_raw(id.try_into().ok()?));
        pid.expect("the node was started")
    }

    pub fn data_dir(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns what all runs of the node have logged.
    pub fn log(&self, name: &str) -> String {
        fs::read_to_string(self.dir.path().join(format!("{name}.log"))).unwrap_or_default()
    }

    /// Starts the process of a node, without waiting for it. `{node}` in a setting is its name.
    pub fn spawn(&mut self, name: &str) {
        let log = self.dir.path().join(format!("{name}.log"));
        let log = File::options().create(true).append(true).open(log);
        let log_start = self.log(name).len();
        let node = self.nodes.get_mut(name).expect("a known node");
        node.log_start = log_start;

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
        command.current_dir(self.dir.path()).env("NO_COLOR", "1");
        command
            .stdout(Stdio::null())
            .stderr(log.expect("open the log"));
        node.process = Some(Process::spawn(&mut command));
    }

    /// Starts nodes, and waits until they are ready and serve requests.
    pub async fn start(&mut self, names: &[&str]) {
        names.iter().for_each(|name| self.spawn(name));
        for name in names {
            let is_serving = async || {
                self.get(name, "/counters/probe").await.0 == 200
                    && self.get(name, "/readyz").await.0 == 200
            };
            eventually(&format!("{name} is ready"), is_serving).await;
        }
    }

    /// Sends `signal` to a node, and returns whether it then exits with 0.
    pub async fn stop(&mut self, name: &str, signal: Signal) -> bool {
        kill_process(self.pid(name), signal).expect("send the signal");
        let node = self.nodes.get_mut(name).expect("a known node");
        let mut process = node.process.take().expect("the node was started");
        process.wait_for_exit(DEADLINE).await.success()
    }

    /// Waits until a node exits with 1 by itself, and returns what this run has logged.
    pub async fn failure(&mut self, name: &str) -> String {
        let node = self.nodes.get_mut(name).expect("a known node");
        let mut process = node.process.take().expect("the node was started");
        assert_eq!(process.wait_for_exit(DEADLINE).await.code(), Some(1));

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
