//! Applies the Kubernetes manifests to an API server, and runs their Pods in place of a kubelet.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::Path;

use futures::future::join_all;
use greenroom::cluster::Cluster;
use greenroom_support::kubernetes::Server;
use greenroom_support::wait::eventually;
use serde_json::{Value, json};

use crate::shop::{add, counters, get, start, stop, wait_until_ready};

const NAMESPACE: &str = "shop";

/// Creates the objects of the manifest `file`. Returns the last one of each kind, with its
/// defaults.
async fn apply(server: &Server, file: &str) -> BTreeMap<String, Value> {
    let labels = json!({ "pod-security.kubernetes.io/enforce": "restricted" });
    let namespace = json!({ "metadata": { "name": NAMESPACE, "labels": labels } });
    server.create("/api/v1/namespaces", &namespace).await;

    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(file);
    let manifest = fs::read_to_string(path).expect("read the manifest");
    let manifest = manifest.replace("@LABEL@", "shop");
    let mut objects = BTreeMap::new();
    for document in manifest.split("\n---\n") {
        let field = |name| document.lines().find_map(|line| line.strip_prefix(name));
        let version = field("apiVersion: ").expect("an API version");
        let kind = field("kind: ").expect("a kind").to_lowercase();
        let api = if version == "v1" { "api" } else { "apis" };
        let path =
            format!("/{api}/{version}/namespaces/{NAMESPACE}/{kind}s?fieldValidation=Strict");
        let (status, object) = server
            .request("POST", &path, "application/yaml", document)
            .await;
        assert_eq!(status, 201, "{kind}: {object}");

        objects.insert(kind, object);
    }

    objects
}

/// Returns the value of the `key` in one of the Secrets in `deploy/README.md`.
fn secret_value(secret: &str, key: &str) -> String {
    match (secret, key) {
        ("shop-admin", "token") => "0f".repeat(32) + "\n",
        ("shop-nodes", "secret") => "a7".repeat(32) + "\n",
        _ => panic!("no key {key} in the Secret {secret}"),
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().expect("a list").iter()
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

struct Kubelet {
    server: Server,
    objects: BTreeMap<String, Value>,
    root: tempfile::TempDir,
    /// Replaces the port 7000.
    port: u16,
}

impl Kubelet {
    fn template(&self) -> &Value {
        &self.objects["statefulset"]["spec"]["template"]
    }

    /// Creates the Pod `name` as the StatefulSet's controller would, and gives it `ip`.
    async fn create_pod(&self, name: &str, ip: &str) {
        let mut pod = self.template().clone();
        pod["metadata"]["name"] = json!(name);

        let volumes = pod["spec"]["volumes"].as_array_mut().expect("a list");
        for claim in items(&self.objects["statefulset"]["spec"]["volumeClaimTemplates"]) {
            let source = json!({ "claimName": name });
            volumes.push(
                json!({ "name": claim["metadata"]["name"], "persistentVolumeClaim": source }),
            );
        }

        let pods = format!("/api/v1/namespaces/{NAMESPACE}/pods");
        self.server.create(&pods, &pod).await;
        let status = json!({ "status": { "phase": "Running", "podIP": ip } });
        self.server
            .patch(&format!("{pods}/{name}/status"), &status)
            .await;
    }

    /// Starts the node of the Pod `name`, with the volumes mounted in a temporary directory.
    async fn run_pod(&self, name: &str, ip: &str) -> Cluster {
        let spec = &self.template()["spec"];
        let container = &spec["containers"][0];
        let root = self.root.path().join(name).display().to_string();
        let relocate = |value: &str| {
            let value = value.replace("0.0.0.0", ip).replace(":7100", ":0");
            let value = value.replace(":7000", &format!(":{}", self.port));
            let paths = items(&container["volumeMounts"]).map(|mount| text(&mount["mountPath"]));
            paths.fold(value, |value, path| {
                value.replace(path, &format!("{root}{path}"))
            })
        };

        for mount in items(&container["volumeMounts"]) {
            let directory = relocate(text(&mount["mountPath"]));
            fs::create_dir_all(&directory).expect("create the mount point");

            for volume in items(&spec["volumes"]).filter(|volume| volume["name"] == mount["name"]) {
                if let Some(secret) = volume["secret"]["secretName"].as_str() {
                    let path = Path::new(&directory).join("token");
                    fs::write(path, secret_value(secret, "token")).expect("write the Secret");
                    continue;
                }

                let map = &self.objects["configmap"];
                assert_eq!(volume["configMap"]["name"], map["metadata"]["name"]);

                for (file, content) in map["data"].as_object().expect("files") {
                    let path = Path::new(&directory).join(file);
                    fs::write(path, relocate(text(content))).expect("write the ConfigMap");
                }
            }
        }

        let mut env = BTreeMap::<&str, String>::new();
        for variable in items(&container["env"]) {
            let secret = &variable["valueFrom"]["secretKeyRef"];
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                Some("metadata.name") => name.to_owned(),
                Some("status.podIP") => ip.to_owned(),
                _ if !secret.is_null() => secret_value(text(&secret["name"]), text(&secret["key"])),
                _ => relocate(text(&variable["value"])),
            };
            let expand = |value: String, (name, known): (&&str, &String)| {
                value.replace(&format!("$({name})"), known)
            };
            env.insert(text(&variable["name"]), env.iter().fold(value, expand));
        }

        let account = text(&spec["serviceAccountName"]);
        let kubeconfig = self.server.kubeconfig_of(NAMESPACE, account).await;

        // The first start would otherwise wait 15 s for the Lease.
        let overrides = format!("[kubernetes]\nkubeconfig = {kubeconfig:?}\nlease_duration = '2s'");
        let builder = Cluster::builder().file(&env["SERVICE_CONFIG"]);
        start(builder.env(&env).toml(&overrides)).await
    }
}

#[tokio::test]
#[ignore = "requires kube-apiserver"]
async fn stateful_set_is_accepted_and_its_pods_form_a_cluster() {
    let server = Server::start().await;
    let port = TcpListener::bind("0.0.0.0:0").unwrap().local_addr();
    let kubelet = Kubelet {
        objects: apply(&server, "deploy/kubernetes.yaml").await,
        server,
        root: tempfile::tempdir().unwrap(),
        port: port.unwrap().port(),
    };

    let set = &kubelet.objects["statefulset"];
    let pods = (0..set["spec"]["replicas"].as_u64().unwrap()).map(async |index| {
        let name = format!("{}-{index}", text(&set["metadata"]["name"]));
        let ip = format!("127.0.1.{}", index + 1);
        kubelet.create_pod(&name, &ip).await;
        kubelet.run_pod(&name, &ip).await
    });

    let nodes = join_all(pods).await;
    wait_until_ready(&nodes).await;

    let counters = join_all(nodes.iter().map(counters)).await;
    for (count, counters) in (1..).zip(&counters) {
        assert_eq!(add(counters, "visits", 1).await, count);
    }

    let election = nodes[0].election().await.unwrap();
    eventually("the Lease has a holder", async || {
        election.leader().await.is_some()
    })
    .await;

    let container = &kubelet.template()["spec"]["containers"][0];
    for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
        let path = text(&container[probe]["httpGet"]["path"]);
        eventually(probe, async || get(&nodes[0], path).await.0 == 200).await;
    }

    join_all(nodes.iter().map(stop)).await;
}

#[tokio::test]
#[ignore = "requires kube-apiserver and PostgreSQL"]
async fn deployment_of_the_template_is_accepted_and_its_pods_form_a_cluster() {
    let server = Server::start().await;
    let objects = apply(&server, "cli/template/kubernetes.yaml").await;
    let mut pod = objects["deployment"]["spec"]["template"].clone();
    assert_eq!(pod["spec"]["volumes"], Value::Null);

    // The Pod Security Standard is enforced only for Pods.
    pod["metadata"]["name"] = json!("shop-abc");
    let account = json!({ "metadata": { "name": "default" } });
    let namespace = format!("/api/v1/namespaces/{NAMESPACE}");
    server
        .create(&format!("{namespace}/serviceaccounts"), &account)
        .await;
    server.create(&format!("{namespace}/pods"), &pod).await;

    let postgres = greenroom_support::postgres::Server::start().expect("PostgreSQL is installed");
    let container = &pod["spec"]["containers"][0];
    let start_pod = || {
        // The Pods share this host, so each needs a port of its own.
        let port = greenroom_support::ports::reserve().port();
        let variable = |variable: &Value| {
            let value = match variable["value"].as_str() {
                Some(value) => value.replace(":7000", &format!(":{port}")),
                None => postgres.connection_string(),
            };
            (text(&variable["name"]).to_owned(), value)
        };
        start(Cluster::builder().env(items(&container["env"]).map(variable)))
    };

    let nodes = join_all([(); 3].map(|()| start_pod())).await;
    let counters = join_all(nodes.iter().map(counters)).await;
    wait_until_ready(&nodes).await;

    for (number, (node, counters)) in (1..).zip(nodes.iter().zip(&counters)) {
        assert_eq!(add(counters, "visits", 1).await, number);
        for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
            let path = text(&container[probe]["httpGet"]["path"]);
            eventually(probe, async || get(node, path).await.0 == 200).await;
        }
    }
    join_all(nodes.iter().map(stop)).await;
}
