//! [`Server`]: a PostgreSQL server for one test.

use std::env;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tempfile::{NamedTempFile, TempDir};

use crate::child::Process;

/// A server in a temporary directory. It listens only on a Unix socket in that directory.
pub struct Server {
    dir: TempDir,
    bin_dir: PathBuf,
    options: String,
}

/// The tables of one schema at one moment, from [`Server::dump`].
pub struct Dump {
    schema: String,
    file: NamedTempFile,
}

/// The directory in which Debian installs each PostgreSQL version.
const DEBIAN_INSTALL_DIR: &str = "/usr/lib/postgresql";

impl Server {
    /// Starts a server. Returns `None` if PostgreSQL is not installed.
    pub fn start() -> Option<Self> {
        Self::start_with_options("-c max_prepared_transactions=1000")
    }

    /// Like [`start`](Self::start), with `options` as the command line of the server.
    pub fn start_with_options(options: &str) -> Option<Self> {
        let server = Self::create(options)?;
        server.run("initdb", &["-U", "greenroom", "-A", "trust", "--no-sync"]);
        server.start_process();
        Some(server)
    }

    /// Creates the directory of a server.
    fn create(options: &str) -> Option<Self> {
        let bin_dir = find_bin_dir()?;
        let dir = tempfile::tempdir().expect("create a temporary directory");
        if is_root() {
            let chown_status = Command::new("chown")
                .arg("postgres")
                .arg(dir.path())
                .status();
            assert!(
                chown_status.expect("run chown").success(),
                "running as root requires a user named postgres"
            );
        }

        Some(Self {
            dir,
            bin_dir,
            options: options.to_owned(),
        })
    }

    /// Starts a standby with the same options, and makes each commit of this server wait for it.
    #[must_use]
    pub fn start_standby(&self) -> Self {
        let standby = Self::create(&self.options).expect("PostgreSQL is installed");
        standby.follow(self);
        standby
    }

    /// Replaces the data of this stopped server, and starts it as the synchronous standby of
    /// `primary`.
    pub fn follow(&self, primary: &Self) {
        drop(fs::remove_dir_all(self.dir.path().join("data")));
        let source = format!("host={} user=greenroom", primary.dir.path().display());
        let arguments = ["-R", "-c", "fast", "--no-sync", "-d", &source];
        self.run("pg_basebackup", &arguments);
        self.start_process();
        primary.require_standby(true);
    }

    /// Sets whether commits wait for a standby, even if there is none.
    pub fn require_standby(&self, is_required: bool) {
        let names = if is_required { "*" } else { "" };
        self.psql(&format!(
            "ALTER SYSTEM SET synchronous_standby_names = '{names}'"
        ));
        self.psql("SELECT pg_reload_conf()");

        // The checkpointer publishes this setting.
        self.psql("CHECKPOINT");
    }

    /// Makes this standby a primary whose commits wait for no standby.
    pub fn promote(&self) {
        self.run("pg_ctl", &["-w", "promote"]);
        self.require_standby(false);
    }

    /// Returns a connection string for whichever of `servers` is the primary.
    pub fn primary_of(servers: &[&Self]) -> String {
        let hosts = servers
            .iter()
            .map(|server| server.dir.path().display().to_string());
        let hosts = Vec::from_iter(hosts).join(",");
        format!("host={hosts} user=greenroom dbname=postgres target_session_attrs=primary")
    }

    /// Starts the server process on the existing data directory, for example after `kill`.
    pub fn start_process(&self) {
        let socket_dir = self.dir.path().display();
        let options = format!("-k {socket_dir} -c listen_addresses= {}", self.options);
        self.run(
            "pg_ctl",
            &["-w", "-l", "/dev/null", "-o", &options, "start"],
        );
    }

    /// Returns a connection string for `tokio_postgres::connect`.
    pub fn connection_string(&self) -> String {
        format!(
            "host={} user=greenroom dbname=postgres options='-c lock_timeout=500ms'",
            self.dir.path().display()
        )
    }

    /// Returns the path of the Unix socket on which the server listens.
    pub fn socket(&self) -> PathBuf {
        self.dir.path().join(".s.PGSQL.5432")
    }

    /// Runs one SQL `command` as the superuser.
    pub fn psql(&self, command: &str) {
        self.query(command);
    }

    /// Like [`psql`](Self::psql), and returns a line for each row, with `|` between its values.
    pub fn query(&self, command: &str) -> String {
        let output = self
            .client("psql")
            .args(["--no-psqlrc", "--no-align", "--tuples-only", "--quiet"])
            .args(["--set=ON_ERROR_STOP=1", "--command", command])
            .arg(self.connection_string())
            .output()
            .expect("run psql");
        assert!(output.status.success(), "{output:?}");

        String::from_utf8_lossy(&output.stdout)
            .trim_end()
            .to_owned()
    }

    /// Returns the command for one of PostgreSQL's client programs.
    pub fn client(&self, program: &str) -> Command {
        Command::new(self.bin_dir.join(program))
    }

    /// Returns the ID of the postmaster, which is the parent of the server's other processes.
    pub fn process_id(&self) -> u32 {
        let file = fs::read_to_string(self.dir.path().join("data/postmaster.pid"));
        let id = file.ok().and_then(|text| text.lines().next()?.parse().ok());
        id.expect("the server is running")
    }

    /// Stops the server immediately, without a clean shutdown.
    pub fn kill(&self) {
        self.run("pg_ctl", &["-m", "immediate", "stop"]);
    }

    /// Stops all processes of the server with SIGSTOP, so that connections hang until the result is
    /// dropped. Needs Linux.
    pub fn pause(&self) -> Paused {
        let file = fs::read_to_string(self.dir.path().join("data/postmaster.pid"));
        let file = file.expect("the server runs");
        let parent = file
            .lines()
            .next()
            .expect("the file starts with the process ID");

        // First, so that it starts no further children.
        send_signal("STOP", parent);
        let mut ids = parent.to_owned();
        let line = format!("\nPPid:\t{parent}\n");
        for process in fs::read_dir("/proc").expect("list the processes").flatten() {
            if fs::read_to_string(process.path().join("status"))
                .is_ok_and(|status| status.contains(&line))
            {
                ids += &format!(" {}", process.file_name().display());
            }
        }

        send_signal("STOP", &ids);
        Paused(ids)
    }

    /// Dumps `schema`, whose name must need no quotes.
    pub fn dump(&self, schema: &str) -> Dump {
        let file = NamedTempFile::new().expect("create a temporary file");
        self.run_client("pg_dump", &["--schema", schema], file.path());
        let schema = schema.to_owned();
        Dump { schema, file }
    }

    /// Replaces a schema with `dump`, which can be from another server.
    pub fn restore(&self, dump: &Dump) {
        let clear = format!("DROP SCHEMA IF EXISTS {} CASCADE", dump.schema);
        let arguments = [
            "--no-psqlrc",
            "--single-transaction",
            "--set=ON_ERROR_STOP=1",
            "--command=SET lock_timeout = 0",
            "--command",
            &clear,
        ];

        self.run_client("psql", &arguments, dump.file.path());
    }

    /// Restarts the server so that `role` needs its password.
    pub fn require_password(&self, role: &str) {
        let path = self.dir.path().join("data/pg_hba.conf");
        let rules = format!("local all {role} scram-sha-256\nlocal all all trust\n");
        fs::write(path, rules).expect("the file is writable");
        self.kill();
        self.start_process();
    }

    /// Restarts the server with TLS. Both arguments are PEM.
    pub fn enable_tls(&self, certificate: &str, key: &str) {
        let data = self.dir.path().join("data");
        let owner = fs::metadata(&data)
            .expect("the server is initialized")
            .uid();
        for (name, content) in [
            ("server.crt", certificate),
            ("server.key", key),
            ("postgresql.auto.conf", "ssl = on"),
        ] {
            let path = data.join(name);
            fs::write(&path, content)
                .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o600)))
                .and_then(|()| chown(&path, Some(owner), None))
                .expect(name);
        }

        self.kill();
        self.start_process();
    }

    /// Starts PgBouncer in transaction mode. It discards all session state after each transaction,
    /// so code that relies on session state fails every time.
    pub fn pgbouncer(&self) -> PgBouncer {
        self.pgbouncer_with("")
    }

    /// Like [`pgbouncer`](Self::pgbouncer), with further lines of `settings`.
    pub fn pgbouncer_with(&self, settings: &str) -> PgBouncer {
        self.pgbouncer_through(|program| Command::new(program), settings)
    }

    /// Like [`pgbouncer_with`](Self::pgbouncer_with). `command` returns what runs the program.
    pub fn pgbouncer_through(
        &self,
        command: impl FnOnce(&Path) -> Command,
        settings: &str,
    ) -> PgBouncer {
        let dir = self.dir.path().display();
        let config = format!(
            "[databases]\npostgres = host={dir} user=greenroom\n\
             [pgbouncer]\nunix_socket_dir = {dir}\nauth_type = any\npool_mode = transaction\n\
             server_reset_query_always = 1\nserver_login_retry = 0.1\n{settings}\n"
        );
        let path = self.dir.path().join("pgbouncer.ini");
        fs::write(&path, config).expect("the directory is writable");

        let debian = Some("/usr/sbin/pgbouncer").filter(|path| Path::new(path).exists());
        let mut process = Process::spawn(
            command(Path::new(debian.unwrap_or("pgbouncer")))
                .args(is_root().then_some("--user=postgres"))
                .arg(path)
                .stderr(Stdio::piped()),
        );
        process.wait_for_line("process up");

        PgBouncer {
            _process: process,
            connection_string: format!("host={dir} port=6432 user=greenroom dbname=postgres"),
        }
    }

    fn run_client(&self, program: &str, arguments: &[&str], file: &Path) {
        let output = Command::new(self.bin_dir.join(program))
            .args(["--dbname", &self.connection_string()])
            .args(arguments)
            .arg("--file")
            .arg(file)
            .output()
            .expect(program);
        assert!(output.status.success(), "{program} failed: {output:?}");
    }

    fn run(&self, program: &str, arguments: &[&str]) {
        let path = self.bin_dir.join(program);
        // PostgreSQL refuses to run as root.
        let as_postgres = ["runuser", "-u", "postgres", "--"].map(OsStr::new);
        let argv = as_postgres.iter().filter(|_| is_root()).copied();
        let mut argv = argv.chain([path.as_os_str()]);
        let result = Command::new(argv.next().expect("argv is not empty"))
            .args(argv)
            .arg("-D")
            .arg(self.dir.path().join("data"))
            .args(arguments)
            .current_dir("/")
            .stdout(Stdio::null())
            .status();
        assert!(
            result.is_ok_and(|status| status.success()),
            "{program} {arguments:?} failed"
        );
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if self.dir.path().join("data/postmaster.pid").exists() {
            self.kill();
        }
    }
}

/// The IDs of the processes of a [paused](Server::pause) server, which continue on drop.
pub struct Paused(String);

impl Drop for Paused {
    fn drop(&mut self) {
        send_signal("CONT", &self.0);
    }
}

/// Ignores failures, because a process may have exited.
fn send_signal(name: &str, ids: &str) {
    let command = format!("kill -{name} {ids}");
    drop(Command::new("sh").args(["-c", &command]).status());
}

/// A PgBouncer process, which is killed on drop.
pub struct PgBouncer {
    _process: Process,
    pub connection_string: String,
}

pub fn is_root() -> bool {
    fs::metadata("/proc/self").is_ok_and(|metadata| metadata.uid() == 0)
}

/// Returns the directory that contains the PostgreSQL server binaries.
fn find_bin_dir() -> Option<PathBuf> {
    let versions = fs::read_dir(DEBIAN_INSTALL_DIR)
        .into_iter()
        .flatten()
        .flatten();
    let debian = versions.map(|version| version.path().join("bin"));
    let path = env::var_os("PATH").unwrap_or_default();
    let has_server = |dir: &Path| dir.join("initdb").exists();

    // The full tier runs the tests with another version too.
    let chosen = env::var_os("GREENROOM_POSTGRES_BIN").map(PathBuf::from);
    chosen
        .into_iter()
        .chain(debian)
        .chain(env::split_paths(&path))
        .find(|candidate| has_server(candidate))
}
