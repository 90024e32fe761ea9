//! [`Server`]: an etcd server for one test.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Output};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::sleep;
use std::time::Duration;

use tempfile::TempDir;

/// A single-member etcd cluster on loopback, with its data in a temporary directory. It is killed
/// on drop. `etcd` and `etcdctl` must be on `PATH`.
pub struct Server {
    dir: TempDir,
    /// The client URL and the peer URL.
    urls: [String; 2],
    arguments: Vec<String>,
    process: Mutex<Option<Child>>,
}

/// The lines with which etcd 3.4 and 3.5 report that they accept clients.
const READY: [&str; 3] = [
    "serving insecure client requests",
    "serving client requests",
    "serving client traffic",
];

impl Server {
    /// Starts a server and waits until it accepts clients.
    pub fn start() -> Self {
        Self::start_with("http", &[])
    }

    /// Like [`start`](Self::start), with the `scheme` of the client URL and further `arguments`.
    pub fn start_with(scheme: &str, arguments: &[&str]) -> Self {
        // Another process can take a port between its selection and the start of etcd.
        let mut log = String::new();
        for _ in 0..5 {
            let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("bind"));
            let [client, peer] = listeners.map(|port| port.local_addr().expect("it is bound"));
            let server = Self {
                dir: tempfile::tempdir().expect("create a temporary directory"),
                urls: [format!("{scheme}://{client}"), format!("http://{peer}")],
                arguments: arguments.iter().map(|&text| text.to_owned()).collect(),
                process: Mutex::new(None),
            };
            match server.try_start() {
                Ok(()) => return server,
                Err(output) => log = output,
            }
        }
        panic!("etcd did not start:\n{log}");
    }

    /// Returns the client URL, such as `http://127.0.0.1:40123`. It is the same after a restart.
    pub fn url(&self) -> &str {
        &self.urls[0]
    }

    /// Starts the server process on the existing data, after [`kill`](Self::kill).
    pub fn start_process(&self) {
        if let Err(log) = self.try_start() {
            panic!("etcd did not start:\n{log}");
        }
    }

    /// Stops the server immediately, without a clean shutdown.
    pub fn kill(&self) {
        if let Some(mut process) = self.process().take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Kills the server and starts it again.
    pub fn restart(&self) {
        self.kill();
        self.start_process();
    }

    /// Suspends the server. Its connections stay open, but it does not respond.
    pub fn pause(&self) {
        self.signal("-STOP");
    }

    /// Continues after [`pause`](Self::pause).
    pub fn resume(&self) {
        self.signal("-CONT");
    }

    /// Runs `etcdctl` against the server and returns its standard output. Panics if it fails.
    pub fn etcdctl(&self, arguments: &[&str]) -> String {
        let Output {
            status,
            stdout,
            stderr,
        } = Command::new("etcdctl")
            .env("ETCDCTL_API", "3")
            .args(["--endpoints", self.url()])
            .args(["--dial-timeout=60s", "--command-timeout=60s"])
            .args(arguments)
            .output()
            .expect("etcdctl is installed");
        let stderr = String::from_utf8_lossy(&stderr);
        assert!(status.success(), "etcdctl {arguments:?} failed: {stderr}");
        String::from_utf8_lossy(&stdout).into_owned()
    }

    /// Kills the server and restarts it on `snapshot`, a file from `etcdctl snapshot save`.
    pub fn restore(&self, snapshot: &Path) {
        self.kill();
        let data = self.dir.path().join("data");
        fs::remove_dir_all(&data).expect("remove the data directory");
        self.etcdctl(&[
            "snapshot",
            "restore",
            &snapshot.display().to_string(),
            &format!("--data-dir={}", data.display()),
            &format!("--initial-cluster=default={}", self.urls[1]),
            &format!("--initial-advertise-peer-urls={}", self.urls[1]),
        ]);
        self.start_process();
    }

    /// Returns the server's output if it exits or is not ready within two minutes.
    #[allow(clippy::disallowed_methods, reason = "it polls a real process")]
    fn try_start(&self) -> Result<(), String> {
        let [client, peer] = &self.urls;
        let path = self.dir.path().join("log");
        let mut process = Command::new("etcd")
            .arg("--data-dir")
            .arg(self.dir.path().join("data"))
            .args(["--listen-client-urls", client])
            .args(["--advertise-client-urls", client])
            .args(["--listen-peer-urls", peer])
            .args(["--initial-advertise-peer-urls", peer])
            .arg(format!("--initial-cluster=default={peer}"))
            .args(&self.arguments)
            .stderr(File::create(&path).expect("create the log file"))
            .spawn()
            .expect("etcd is installed");
        let mut log = String::new();
        for _ in 0..6_000 {
            let has_exited = !matches!(process.try_wait(), Ok(None));
            log = fs::read_to_string(&path).unwrap_or_default();
            if has_exited {
                break;
            }
            if READY.iter().any(|line| log.contains(line)) {
                *self.process() = Some(process);
                return Ok(());
            }
            sleep(Duration::from_millis(20));
        }
        let _ = process.kill();
        let _ = process.wait();
        Err(log)
    }

    fn signal(&self, signal: &str) {
        let id = self.process().as_ref().expect("etcd is running").id();
        let command = format!("kill {signal} {id}");
        let status = Command::new("sh").args(["-c", &command]).status();
        assert!(status.is_ok_and(|status| status.success()), "{command}");
    }

    fn process(&self) -> MutexGuard<'_, Option<Child>> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}
