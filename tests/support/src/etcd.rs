//! [`Server`]: an etcd server for one test, and [`Cluster`]: three of them.

use std::array::from_fn;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Output};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::sleep;
use std::time::Duration;

use tempfile::TempDir;

use crate::child::Process;
use crate::ports;

/// An etcd server on loopback, with its data in a temporary directory. It is killed on drop. `etcd`
/// and `etcdctl` must be on `PATH`.
pub struct Server {
    dir: TempDir,
    /// The client URL and the peer URL.
    urls: [String; 2],
    /// The arguments that name the member and its cluster.
    identity: [String; 3],
    arguments: Vec<String>,
    process: Mutex<Option<Process>>,
}

/// The lines with which etcd 3.4 and 3.5 report that they accept clients.
const READY: [&str; 3] = [
    "serving insecure client requests",
    "serving client requests",
    "serving client traffic",
];

impl Server {
    /// Starts a single-member cluster and waits until it accepts clients.
    pub fn start() -> Self {
        Self::start_with("http", &[])
    }

    /// Like [`start`](Self::start), with the `scheme` of the client URL and further `arguments`.
    pub fn start_with(scheme: &str, arguments: &[&str]) -> Self {
        let [server] = Self::start_members(scheme, arguments);
        server
    }

    fn start_members<const N: usize>(scheme: &str, arguments: &[&str]) -> [Self; N] {
        let url = |scheme| format!("{scheme}://{}", ports::reserve());
        let urls: [_; N] = from_fn(|_| [url(scheme), url("http")]);
        let members: [_; N] = from_fn(|index| format!("m{index}={}", urls[index][1]));
        let servers: [_; N] = from_fn(|index| Self {
            dir: tempfile::tempdir().expect("create a temporary directory"),
            urls: urls[index].clone(),
            identity: [
                format!("--name=m{index}"),
                format!("--initial-cluster={}", members.join(",")),
                format!("--initial-advertise-peer-urls={}", urls[index][1]),
            ],
            arguments: arguments.iter().map(|&text| text.to_owned()).collect(),
            process: Mutex::new(None),
        });

        // No member is ready before a majority runs.
        servers.iter().for_each(Self::spawn);
        if let Err(log) = servers.iter().try_for_each(Self::wait_until_ready) {
            panic!("etcd did not start:\n{log}");
        }

        servers
    }

    /// Returns the client URL, such as `http://127.0.0.1:40123`. It is the same after a restart.
    pub fn url(&self) -> &str {
        &self.urls[0]
    }

    /// Starts the server process on the existing data, after [`kill`](Self::kill).
    pub fn start_process(&self) {
        self.spawn();
        if let Err(log) = self.wait_until_ready() {
            panic!("etcd did not start:\n{log}");
        }
    }

    /// Stops the server immediately, without a clean shutdown.
    pub fn kill(&self) {
        drop(self.process().take());
    }

    /// Kills the server and starts it again.
    pub fn restart(&self) {
        self.kill();
        self.start_process();
    }

    /// Suspends the server. Its connections stay open, but it does not respond.
    pub fn pause(&self) {
        self.signal("STOP");
    }

    /// Continues after [`pause`](Self::pause).
    pub fn resume(&self) {
        self.signal("CONT");
    }

    /// Runs `etcdctl` against the server and returns its standard output. Panics if it fails.
    pub fn etcdctl(&self, arguments: &[&str]) -> String {
        let Output {
            status,
            stdout,
            stderr,
        } = self.run_etcdctl(arguments);
        let stderr = String::from_utf8_lossy(&stderr);
        assert!(status.success(), "etcdctl {arguments:?} failed: {stderr}");

        String::from_utf8_lossy(&stdout).into_owned()
    }

    /// Kills the server and restarts it on `snapshot`, a file from `etcdctl snapshot save`.
    pub fn restore(&self, snapshot: &Path) {
        self.kill();
        let data = self.dir.path().join("data");
        fs::remove_dir_all(&data).expect("remove the data directory");

        let [name, cluster, peer] = &self.identity;
        self.etcdctl(&[
            "snapshot",
            "restore",
            &snapshot.display().to_string(),
            &format!("--data-dir={}", data.display()),
            name,
            cluster,
            peer,
        ]);

        self.start_process();
    }

    fn run_etcdctl(&self, arguments: &[&str]) -> Output {
        Command::new("etcdctl")
            .env("ETCDCTL_API", "3")
            .args(["--endpoints", self.url()])
            .args(["--dial-timeout=60s", "--command-timeout=60s"])
            .args(arguments)
            .output()
            .expect("etcdctl is installed")
    }

    /// Returns the endpoint, the member ID, the version, the size and whether it is the leader.
    fn status(&self) -> Vec<String> {
        let status = self.etcdctl(&["endpoint", "status"]);
        status.split(", ").take(5).map(str::to_owned).collect()
    }

    fn spawn(&self) {
        let [client, peer] = &self.urls;
        let mut command = Command::new("etcd");
        command
            .arg("--data-dir")
            .arg(self.dir.path().join("data"))
            .args(["--listen-client-urls", client])
            .args(["--advertise-client-urls", client])
            .args(["--listen-peer-urls", peer])
            .args(&self.identity)
            .args(&self.arguments)
            .stderr(File::create(self.dir.path().join("log")).expect("create the log file"));

        *self.process() = Some(Process::spawn(&mut command));
    }

    /// Returns the server's output if it exits or is not ready within two minutes.
    #[allow(clippy::disallowed_methods, reason = "it polls a real process")]
    fn wait_until_ready(&self) -> Result<(), String> {
        let mut log = String::new();
        for _ in 0..6_000 {
            let status = self.process().as_mut().map(Process::exit_status);
            log = fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();

            if status != Some(None) {
                break;
            }

            if READY.iter().any(|line| log.contains(line)) {
                return Ok(());
            }

            sleep(Duration::from_millis(20));
        }

        Err(log)
    }

    fn signal(&self, name: &str) {
        self.process()
            .as_ref()
            .expect("etcd is running")
            .signal(name);
    }

    fn process(&self) -> MutexGuard<'_, Option<Process>> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

/// An etcd cluster of three members.
pub struct Cluster([Server; 3]);

impl Cluster {
    /// Starts the members and waits until all of them accept clients.
    pub fn start() -> Self {
        Self(Server::start_members("http", &[]))
    }

    /// Returns the members, including those that were killed.
    pub fn members(&self) -> &[Server; 3] {
        &self.0
    }

    /// Waits until a running member reports that it is the leader, and returns it.
    #[allow(clippy::disallowed_methods, reason = "it polls real processes")]
    pub fn leader(&self) -> &Server {
        for _ in 0..600 {
            let mut running = self.0.iter().filter(|member| member.process().is_some());
            if let Some(leader) = running.find(|member| member.status()[4] == "true") {
                return leader;
            }
            sleep(Duration::from_millis(100));
        }
        panic!("etcd has elected no leader");
    }

    /// Asks the leader to hand over to another member. All members must be running. It has no
    /// effect if an election intervenes.
    pub fn move_leader(&self) {
        let leader = self.leader();
        let successor = &self.0[usize::from(leader.url() == self.0[0].url())];
        leader.run_etcdctl(&["move-leader", &successor.status()[1]]);
    }
}
