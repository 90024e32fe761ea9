//! [`Server`]: a Kubernetes API server for one test.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::sleep;

use crate::child::Process;
use crate::{etcd, ports};

const ADMIN_TOKEN: &str = "administrator";

/// A `kube-apiserver` with RBAC on loopback, which is killed on drop. It and etcd must be on
/// `PATH`. It takes several seconds to start and 250 MiB, so let a test cover several cases.
///
/// No controllers run, so tests write EndpointSlices and the status of Pods themselves.
pub struct Server {
    dir: TempDir,
    port: u16,
    process: Mutex<Option<Process>>,
    http: reqwest::Client,
    etcd: etcd::Server,
}

impl Server {
    /// Starts a server and waits until it is ready and has the namespace `default`.
    pub async fn start() -> Self {
        let http = reqwest::Client::builder()
            .no_proxy()
            .tls_danger_accept_invalid_certs(true)
            .pool_max_idle_per_host(0)
            .timeout(Duration::from_secs(60));

        let server = Self {
            dir: tempfile::tempdir().expect("create a temporary directory"),
            port: ports::reserve().port(),
            process: Mutex::new(None),
            http: http.build().expect("create an HTTP client"),
            etcd: etcd::Server::start(),
        };

        let tokens = format!("{ADMIN_TOKEN},admin,1,system:masters\n");
        fs::write(server.dir.path().join("tokens.csv"), tokens).expect("write the tokens");
        server.start_process().await;
        server
    }

    /// Returns the URL, such as `https://127.0.0.1:40123`. It is the same after a restart.
    pub fn url(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }

    /// Returns the etcd server that stores the objects.
    pub fn etcd(&self) -> &etcd::Server {
        &self.etcd
    }

    /// Writes a kubeconfig for an administrator in the namespace `default`, and returns its path.
    pub fn kubeconfig(&self) -> PathBuf {
        self.write_kubeconfig("default", "admin", ADMIN_TOKEN)
    }

    /// Writes a kubeconfig with a token of an existing service account, and returns its path.
    pub async fn kubeconfig_of(&self, namespace: &str, account: &str) -> PathBuf {
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token");
        let response = self.create(&path, &json!({ "spec": {} })).await;
        let token = response["status"]["token"].as_str().expect("a token");
        self.write_kubeconfig(namespace, account, token)
    }

    fn write_kubeconfig(&self, namespace: &str, user: &str, token: &str) -> PathBuf {
        let path = self.dir.path().join(format!("{namespace}.{user}.yaml"));
        let text = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: test\n\
             clusters:\n- name: test\n  cluster:\n    server: {}\n    \
             certificate-authority: {}\n\
             users:\n- name: test\n  user:\n    token: {token}\n\
             contexts:\n- name: test\n  context:\n    cluster: test\n    user: test\n    \
             namespace: {namespace}\n",
            self.url(),
            self.dir.path().join("apiserver.crt").display(),
        );

        if !path.exists() {
            fs::write(&path, text).expect("write the kubeconfig");
        }

        path
    }

    /// Returns the object at `path`, such as `/api/v1/namespaces/default/pods/a`, if it exists.
    pub async fn get(&self, path: &str) -> Option<Value> {
        let (status, body) = self.request("GET", path, "application/json", "").await;
        assert!(matches!(status, 200 | 404), "GET {path}: {body}");
        (status == 200).then_some(body)
    }

    /// Creates `object` in the collection `path`, and returns it. Panics if that fails.
    pub async fn create(&self, path: &str, object: &Value) -> Value {
        self.expect("POST", path, "application/json", object).await
    }

    /// Applies a JSON merge patch to the object at `path`, and returns it. Panics if that fails.
    pub async fn patch(&self, path: &str, patch: &Value) -> Value {
        self.expect("PATCH", path, "application/merge-patch+json", patch)
            .await
    }

    /// Deletes the object at `path` without a grace period. Panics if that fails.
    pub async fn delete(&self, path: &str) {
        let options = json!({ "gracePeriodSeconds": 0 });
        self.expect("DELETE", path, "application/json", &options)
            .await;
    }

    async fn expect(&self, method: &str, path: &str, content_type: &str, body: &Value) -> Value {
        let body = body.to_string();
        let (status, body) = self.request(method, path, content_type, &body).await;
        assert!(status < 300, "{method} {path}: {body}");
        body
    }

    /// Sends a request as an administrator. Returns the status code and the response, which is
    /// null unless it is JSON.
    pub async fn request(
        &self,
        method: &str,
        path: &str,
        content_type: &str,
        body: &str,
    ) -> (u16, Value) {
        let response = self.send(method, path, content_type, body).await;
        response.expect("the API server responds")
    }

    async fn send(
        &self,
        method: &str,
        path: &str,
        content_type: &str,
        body: &str,
    ) -> reqwest::Result<(u16, Value)> {
        let method = method.parse().expect("an HTTP method");
        let request = self.http.request(method, self.url() + path);
        let request = request
            .bearer_auth(ADMIN_TOKEN)
            .header("content-type", content_type);
        let response = request.body(body.to_owned()).send().await?;
        let status = response.status().as_u16();
        Ok((status, response.json().await.unwrap_or_default()))
    }

    /// Starts the server process on the existing objects, after [`kill`](Self::kill).
    pub async fn start_process(&self) {
        if let Err(log) = self.try_start().await {
            panic!("kube-apiserver did not start:\n{log}");
        }
    }

    /// Stops the server immediately, without a clean shutdown.
    pub fn kill(&self) {
        drop(self.process().take());
    }

    /// Kills the server and starts it again.
    pub async fn restart(&self) {
        self.kill();
        self.start_process().await;
    }

    /// Returns the server's output if it exits or is not ready within five minutes.
    async fn try_start(&self) -> Result<(), String> {
        let log = self.dir.path().join("log");
        let mut command = Command::new("kube-apiserver");
        command
            .current_dir(self.dir.path())
            .arg(format!("--etcd-servers={}", self.etcd.url()))
            .arg(format!("--secure-port={}", self.port))
            .args([
                "--bind-address=127.0.0.1",
                "--advertise-address=127.0.0.1",
                "--endpoint-reconciler-type=none",
                "--cert-dir=.",
                // The server generates this key for its certificate before it reads these files.
                "--service-account-key-file=apiserver.key",
                "--service-account-signing-key-file=apiserver.key",
                "--service-account-issuer=https://kubernetes.default.svc",
                "--service-cluster-ip-range=10.0.0.0/24",
                "--token-auth-file=tokens.csv",
                "--authorization-mode=RBAC",
                "--disable-admission-plugins=ServiceAccount",
            ])
            .stderr(File::create(&log).expect("create the log file"));

        *self.process() = Some(Process::spawn(&mut command));
        let is_ok = async |path| matches!(self.send("GET", path, "", "").await, Ok((200, _)));
        for _ in 0..1_500 {
            let status = self.process().as_mut().map(Process::exit_status);
            if status != Some(None) {
                break;
            }

            if is_ok("/readyz").await && is_ok("/api/v1/namespaces/default").await {
                return Ok(());
            }

            sleep(Duration::from_millis(200)).await;
        }

        self.kill();
        Err(fs::read_to_string(log).unwrap_or_default())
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
