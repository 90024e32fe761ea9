//! No credential reaches an error or the log, and no user's data reaches a route without the token.

use std::error::Error;
use std::fmt::Write as _;
use std::fs;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::Request;
use base64::prelude::{BASE64_STANDARD, Engine};
use greenroom::cluster::{Cluster, ClusterBuilder};
use greenroom::prelude::*;
use greenroom::remote::{IssuedCertificate, TestCa};
use greenroom::supervision::RestartType;
use greenroom_support::logs::{Filter, Logs};
use greenroom_support::wait::Wait;
use greenroom_support::{etcd, ports, postgres};
use serde_json::json;
use tempfile::TempDir;
use tower::ServiceExt;
use tracing::Level;

use self::Outcome::{NotReady, Ready, Refused};
use crate::shop::{add, assert_contains, counters};

/// The marker in each credential. It is also a valid admin token.
const SECRET: &str = "Zq7xK2vWp9RtY4mNb6HcJ3sLd8GfA5uE";

/// The marker in a payload, a key and the name of an actor. Only the log may have it.
const USER_DATA: &str = "4000056655665556";

/// The length of a part of a secret that counts as a leak.
const LEAK_LEN: usize = 12;

const WAIT: Wait = Wait::up_to(Duration::from_secs(60)).every(Duration::from_millis(20));

/// How far a node gets. The text is in its error, which shows that the intended failure occurred.
#[derive(Clone, Copy)]
enum Outcome {
    Refused(&'static str),
    NotReady(&'static str),
    Ready,
}

/// A description, the outcome, and the settings as TOML.
type Case = (&'static str, Outcome, String);

struct Fixture {
    directory: TempDir,
    issued: IssuedCertificate,
    postgres: postgres::Server,
    etcd: etcd::Server,
}

impl Fixture {
    fn start() -> Self {
        let postgres = postgres::Server::start().expect("PostgreSQL is installed");
        postgres.psql(&format!(
            "CREATE ROLE shop SUPERUSER LOGIN PASSWORD '{SECRET}'"
        ));
        postgres.require_password("shop");

        let etcd = etcd::Server::start_with("http", &["--bcrypt-cost=4"]);
        etcd.etcdctl(&["user", "add", &format!("root:{SECRET}")]);
        etcd.etcdctl(&["user", "grant-role", "root", "root"]);
        etcd.etcdctl(&["auth", "enable"]);

        let ca = TestCa::new().expect("create a CA");
        Self {
            directory: TempDir::new().expect("create a directory"),
            issued: ca.issue("n1").expect("issue a certificate"),
            postgres,
            etcd,
        }
    }

    /// Writes a new file, and returns its path.
    fn file(&self, contents: impl AsRef<[u8]>) -> String {
        let file = tempfile::NamedTempFile::new_in(&self.directory).expect("create a file");
        let (_, path) = file.keep().expect("keep the file");
        fs::write(&path, contents).expect("write the file");
        path.display().to_string()
    }

    fn key_without_line_breaks(&self) -> String {
        self.issued.key.replace('\n', " ")
    }

    fn admin_cases(&self) -> Vec<Case> {
        let token = |text: &str| format!("admin.listen = '127.0.0.1:0'\nadmin.token = {text}");
        let path = |path: &str| format!("admin.token_file = '{path}'");
        let file = |contents: &[u8]| path(&self.file(contents));
        let utf16: Vec<_> = format!("\u{feff}{SECRET}\r\n")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();

        vec![
            ("token", Ready, token(&format!("'{SECRET}'"))),
            (
                "token with a space",
                Refused("spaces"),
                token(&format!("'{SECRET} x'")),
            ),
            ("token without quotes", Refused("TOML"), token(SECRET)),
            (
                "token in a list",
                Refused("admin.token"),
                token(&format!("['{SECRET}']")),
            ),
            ("token as its path", Refused("give its path"), path(SECRET)),
            (
                "token file of Notepad",
                Ready,
                file(format!("\u{feff}{SECRET}\r\n").as_bytes()),
            ),
            ("token file in UTF-16", Refused("UTF-16"), file(&utf16)),
            (
                "two tokens",
                Refused("one line"),
                file(format!("{SECRET}\n{SECRET}").as_bytes()),
            ),
        ]
    }

    fn secret_cases() -> Vec<Case> {
        let secret = |text: &str| format!("node.listen = '127.0.0.1:0'\ncluster.secret = {text}");

        vec![
            ("secret", Ready, secret(&format!("'{SECRET}'"))),
            (
                "short secret",
                Refused("at least 32"),
                secret(&format!("'{}'", &SECRET[1..])),
            ),
            (
                "secret in a list",
                Refused("cluster.secret"),
                secret(&format!("['{SECRET}']")),
            ),
        ]
    }

    fn tls_cases(&self) -> Vec<Case> {
        let certificate = self.file(&self.issued.certificate);
        let ca = self.file(&self.issued.ca_certificate);
        let path = |key: &str| {
            format!(
                "node.listen = '127.0.0.1:0'
                 admin = {{ listen = '127.0.0.1:0', token = '{SECRET}' }}
                 tls = {{ certificate = '{certificate}', ca = '{ca}', key = {key:?} }}"
            )
        };
        let file = |key: &str| path(&self.file(key));

        let key = &self.issued.key;
        let refused = Refused("`tls");
        vec![
            ("TLS key", Ready, file(key)),
            (
                "TLS key in one line",
                refused,
                file(&self.key_without_line_breaks()),
            ),
            ("truncated TLS key", refused, file(&key[..key.len() / 2])),
            ("TLS key as its path", refused, path(key)),
        ]
    }

    /// Returns the settings for the server, with further `parameters` in the URL.
    fn postgres(&self, parameters: &str) -> String {
        let url = self.postgres.connection_string();
        let url = url.replace("user=greenroom", "user=shop");
        format!("postgres.url = \"{url} {parameters}\"\n")
    }

    fn postgres_cases(&self) -> Vec<Case> {
        // The default lease makes each of these cases take over 10 s.
        let alone = |parameter: &str| self.postgres(parameter) + "postgres.lease_ttl = '2s'";
        let password = |text: &str| alone(&format!("password={text}"));
        let file = |text: &str| alone(&format!("password_file={}", self.file(text)));

        // Nothing listens there.
        let address = ports::reserve();
        let url = |rest: &str| format!("postgres.url = 'postgres://shop{rest}'");

        let wrong = format!("{SECRET}x");
        let denied = Refused("password authentication failed");
        let invalid = Refused("`postgres.url`");
        vec![
            ("password", Ready, password(SECRET)),
            ("wrong password", denied, password(&wrong)),
            (
                "password with a space",
                invalid,
                password(&format!("a {SECRET}")),
            ),
            ("password file", Ready, file(&format!("{SECRET}\n"))),
            ("wrong password file", denied, file(&wrong)),
            (
                "URL with a bad option",
                invalid,
                url(&format!(":{SECRET}@{address}/a?b=c")),
            ),
            (
                "URL with a bare &",
                invalid,
                url(&format!("@{address}/a?password=a&{SECRET}=b")),
            ),
        ]
    }

    fn etcd_cases(&self) -> Vec<Case> {
        let url = self.etcd.url();
        let login = |password: &str| {
            format!("etcd = {{ endpoints = '{url}', user = 'root', password = {password} }}")
        };

        // The entities need a database.
        let database = self.postgres(&format!("password={SECRET}"));
        let whole = format!("{database}{}", login(&format!("'{SECRET}'")));
        let in_url = url.replace("//", &format!("//root:{SECRET}@"));

        let certificate = self.file(&self.issued.certificate);
        let key_as_path = format!(
            "[etcd]\nendpoints = '{}'\nca = '{certificate}'\ncertificate = '{certificate}'\n\
             key = {:?}",
            url.replace("http:", "https:"),
            self.issued.key
        );

        vec![
            ("etcd key as its path", Refused("`etcd.key`"), key_as_path),
            ("etcd password", Ready, whole),
            (
                "wrong etcd password",
                Refused("`etcd.user`"),
                login(&format!("'{SECRET}x'")),
            ),
            (
                "etcd password in a list",
                Refused("etcd.password"),
                login(&format!("['{SECRET}']")),
            ),
            (
                "etcd password in a URL",
                Refused("`etcd."),
                format!("etcd.endpoints = '{in_url}'"),
            ),
        ]
    }

    fn kubernetes_cases(&self) -> Vec<Case> {
        // Nothing listens there.
        let address = ports::reserve();
        let kubeconfig = |user: &str| {
            format!(
                "current-context: c\ncontexts: [{{name: c, context: {{cluster: c, user: c}}}}]\n\
                 clusters: [{{name: c, cluster: {{server: 'http://{address}'}}}}]\n\
                 users: [{{name: c, user: {{{user}}}}}]\n"
            )
        };
        let path = |path: &str| format!("kubernetes = {{ lease = 'a', kubeconfig = {path:?} }}");
        let user = |user: &str| path(&self.file(kubeconfig(user)));
        let plugin = |script: &str| user(&format!("exec: {{command: sh, args: [-c, '{script}']}}"));

        let token = format!("token: {SECRET}");
        let token_file = format!("tokenFile: {}", self.file(format!("{SECRET}\n")));
        let key = format!(
            "client-certificate: {}, client-key-data: {}",
            self.file(&self.issued.certificate),
            BASE64_STANDARD.encode(self.key_without_line_breaks())
        );

        // Its token has expired, so the first request runs it again.
        let status = json!({ "token": SECRET, "expirationTimestamp": "2001-01-01T00:00:00Z" });
        let credential = self.file(json!({ "status": status }).to_string());
        let fails_later =
            format!("cat {credential} 2>/dev/null && rm {credential} || ! echo {SECRET}");

        let down = NotReady("is unusable");
        vec![
            ("Kubernetes token", down, user(&token)),
            (
                "token with a line break",
                down,
                user(&format!(r#"token: "{SECRET}\n""#)),
            ),
            (
                "token file with a line break",
                Refused("line break"),
                user(&token_file),
            ),
            (
                "invalid YAML",
                Refused("in line 4"),
                user(&format!("{token}, ]")),
            ),
            (
                "kubeconfig as its path",
                Refused("give the path"),
                path(&kubeconfig(&token)),
            ),
            (
                "client key in one line",
                Refused("`client-key`"),
                user(&key),
            ),
            (
                "plugin that fails",
                Refused("plugin sh"),
                plugin(&format!("! echo {SECRET}")),
            ),
            (
                "plugin that fails later",
                NotReady("plugin sh"),
                plugin(&fails_later),
            ),
            (
                "plugin with a bare token",
                Refused("output"),
                plugin(&format!("echo {SECRET}")),
            ),
        ]
    }
}

/// Returns each part of `secret` as text, as the `Debug` of its bytes, and in hexadecimal.
fn leaked_forms(secret: &str) -> impl Iterator<Item = String> {
    secret.as_bytes().windows(LEAK_LEN).flat_map(|part| {
        let text = String::from_utf8_lossy(part).into_owned();
        let decimal = format!("{part:?}").replace(['[', ']'], "");
        let hex: String = part.iter().map(|byte| format!("{byte:02x}")).collect();
        [text, decimal, hex.to_uppercase(), hex]
    })
}

/// Returns `Display` and `Debug` of `error` and of its sources.
fn describe(error: &(dyn Error + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |&error| error.source());
    chain
        .map(|error| format!("{error:#}\n{error:?}\n"))
        .collect()
}

struct Importer;

#[actor]
impl Importer {
    #[message]
    fn import(&mut self, json: String) -> ActorResult {
        serde_json::from_str::<u64>(&json)?;
        Ok(())
    }
}

async fn get(cluster: &Cluster, path: &str, token: &str) -> String {
    let request = Request::get(path).header("authorization", format!("Bearer {token}"));
    let request = request.body(Body::empty()).expect("a valid request");
    let Ok(response) = cluster
        .routes()
        .merge(cluster.dashboard())
        .oneshot(request)
        .await;

    let (head, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await.expect("a complete body");
    format!("{head:?} {}", String::from_utf8_lossy(&body))
}

/// Checks that no route shows a marker, or the `reasons` for unreadiness, without the token.
async fn check_public_routes(cluster: &Cluster, reasons: &str) {
    for path in [
        "/healthz",
        "/readyz",
        "/cluster",
        "/actors",
        "/dashboard",
        "/dashboard/state",
        "/dashboard/actors",
        "/dashboard/v1/state",
        "/dashboard/v1/actors",
        "/dashboard/v1/parked",
    ] {
        let response = get(cluster, path, "").await;
        for hidden in [SECRET, USER_DATA, reasons] {
            assert!(
                !response.contains(hidden),
                "{path} has {hidden}: {response}"
            );
        }
    }
}

/// Makes a message fail the node, and returns the errors that the program then gets.
async fn provoke_fatal_error(cluster: &Cluster) -> String {
    let system = cluster.system();
    let importer = system.spawn(format!("import-{USER_DATA}"), || Importer);
    let importer = importer.essential().restart(RestartType::Temporary).await;
    let importer = importer.expect("the actor starts");
    check_public_routes(cluster, USER_DATA).await;

    let payload = format!("{USER_DATA:?}");
    importer.import(payload).await.expect("the actor runs");
    let failure = system.failed().await;
    check_public_routes(cluster, "fatal error").await;

    let not_ready = cluster.readiness().await.expect_err("the node has failed");
    assert_contains(&not_ready.to_string(), &["fatal error", USER_DATA]);

    let stopped = system.shutdown().await.expect_err("the node has failed");
    format!("{failure:#}\n{failure:?}\n{}", describe(&stopped))
}

/// Runs a node until it has failed, and returns all that its program could print.
async fn run(builder: ClusterBuilder, outcome: Outcome) -> String {
    let system = System::new("shop");
    let mut output = format!("{builder:?}\n");

    let cluster = match builder.start(&system).await {
        Ok(cluster) => cluster,
        Err(error) => {
            let Refused(cause) = outcome else {
                panic!("the node is refused: {error}");
            };
            assert_contains(&error.to_string(), &[cause]);

            _ = system.shutdown().await;
            return output + &describe(&error);
        }
    };

    match outcome {
        Refused(cause) => panic!("the node has started in spite of {cause:?}"),
        NotReady(cause) => {
            let has_cause = async || match cluster.readiness().await {
                Err(error) if error.to_string().contains(cause) => Ok(error),
                other => Err(format!("expected {cause:?}, got {other:?}")),
            };
            output += &describe(&WAIT.until_ok(has_cause).await);
            check_public_routes(&cluster, cause).await;
        }
        Ready => _ = add(&counters(&cluster).await, USER_DATA, 1).await,
    }

    writeln!(output, "{cluster:?} {:?}", cluster.node()).expect("a string grows");
    output + &provoke_fatal_error(&cluster).await
}

// One thread, because only that thread's log is captured.
#[tokio::test]
#[ignore = "requires etcd and PostgreSQL"]
async fn credentials_and_user_data_do_not_leak_when_a_node_fails_smoke() {
    let fixture = Fixture::start();
    let cases = [
        fixture.admin_cases(),
        Fixture::secret_cases(),
        fixture.tls_cases(),
        fixture.postgres_cases(),
        fixture.etcd_cases(),
        fixture.kubernetes_cases(),
    ];

    let key_lines = fixture.issued.key.lines();
    let key_lines = key_lines.filter(|line| !line.starts_with("-----"));
    let forms: Vec<_> = key_lines.chain([SECRET]).flat_map(leaked_forms).collect();

    let logs = Logs::capture(Filter::AtLeast(Level::TRACE));
    let mut leaks = Vec::new();
    for (number, (name, outcome, settings)) in cases.into_iter().flatten().enumerate() {
        eprintln!("case: {name}");
        let data_dir = TempDir::new().unwrap();
        let builder = Cluster::builder().node_name("n1").data_dir(data_dir.path());
        let builder = builder.cluster_name(format!("case{number}"));
        let output = run(builder.toml(&settings), outcome).await;

        // This also shows that the log is captured.
        let has_started = !matches!(outcome, Refused(_));
        assert_eq!(logs.count(&["fatal error", USER_DATA]) > 0, has_started);

        let output = output + &logs.take().join("\n");
        if let Some(form) = forms.iter().find(|form| output.contains(*form)) {
            let lines = output.lines().filter(|line| line.contains(form));
            leaks.extend(lines.map(|line| format!("{name}: {line}")));
        }
    }

    assert!(leaks.is_empty(), "{}", leaks.join("\n\n"));
}

#[tokio::test]
async fn token_reveals_what_the_other_routes_hide() {
    let data_dir = TempDir::new().unwrap();
    let builder = Cluster::builder().data_dir(data_dir.path());
    let builder = builder.toml(&format!("admin.token = '{SECRET}'"));
    let cluster = builder.start(&System::new("shop")).await.unwrap();

    add(&counters(&cluster).await, USER_DATA, 1).await;
    let actors = get(&cluster, "/dashboard/v1/actors", SECRET).await;
    assert_contains(&actors, &[USER_DATA]);

    provoke_fatal_error(&cluster).await;
    let state = get(&cluster, "/dashboard/v1/state", SECRET).await;
    assert_contains(&state, &["fatal error", USER_DATA]);
}
