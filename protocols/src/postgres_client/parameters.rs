//! [`Extras`]: the parameters of libpq and sqlx that tokio-postgres lacks, or reads differently.

use std::path::PathBuf;

use tokio_postgres::Config;

use super::PostgresError;
use super::tls::TlsOptions;

/// Returns the value of an environment variable.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// These tune a client that we are not, or name the settings of a method that we never use.
const IRRELEVANT: [&str; 7] = [
    "client_encoding",
    "fallback_application_name",
    "gssdelegation",
    "gsslib",
    "krbsrvname",
    "sslcompression",
    "statement-cache-capacity",
];

/// Each of these can demand a protection or a credential that this client lacks. It is listed with
/// the values that demand nothing.
const DEMANDS: [(&str, &[&str]); 12] = [
    ("gssencmode", &["disable", "prefer"]),
    ("passfile", &[]),
    ("require_auth", &[]),
    ("requirepeer", &[]),
    ("service", &[]),
    ("ssl_max_protocol_version", &["TLSv1.3"]),
    ("ssl_min_protocol_version", &["TLSv1", "TLSv1.1", "TLSv1.2"]),
    ("sslcertmode", &["allow"]),
    ("sslcrl", &[]),
    ("sslcrldir", &[]),
    ("sslpassword", &[]),
    ("sslsni", &["1"]),
];

/// Who has understood a parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reader {
    Extras,
    Driver,
}

#[derive(Debug, Default)]
pub(super) struct Extras {
    pub(super) tls: TlsOptions,
    pub(super) password_file: Option<PathBuf>,
    hosts: Vec<String>,
    ports: Vec<u16>,
    options: Vec<String>,
    keepalives_count: Option<u32>,
}

/// The hosts of a URL, before its path.
#[derive(Debug, Default)]
pub(super) struct Authority {
    pub(super) hosts: Vec<String>,
    /// Empty if no host has one.
    pub(super) ports: Vec<u16>,
}

impl Extras {
    /// Takes the parameter `key`, unless it is for the driver. No error quotes `value`.
    pub(super) fn read(&mut self, key: &str, value: &str) -> Result<Reader, PostgresError> {
        // As in libpq, an empty value stands for the default.
        let text = || (!value.is_empty()).then(|| value.to_owned());

        match key {
            "sslmode" | "ssl-mode" => self.tls.mode = Some(value.to_ascii_lowercase()),
            "ssl" if value == "true" => _ = self.tls.mode.get_or_insert_with(|| "require".into()),
            "sslrootcert" | "ssl-root-cert" | "ssl-ca" => self.tls.root_certificate = text(),
            "sslcert" | "ssl-cert" => self.tls.certificate = text(),
            "sslkey" | "ssl-key" => self.tls.key = text(),
            "password_file" => self.password_file = Some(value.into()),
            "host" | "port" if value.is_empty() => {}
            "host" => self.hosts.extend(value.split(',').map(str::to_owned)),
            "port" => self.ports.extend(ports(key, value)?),
            "options" => self.options.push(value.to_owned()),
            "keepalives_count" => self.keepalives_count = Some(number(key, value)?),
            _ if IRRELEVANT.contains(&key) => {}
            _ => return self.read_rare(key, value),
        }
        Ok(Reader::Extras)
    }

    fn read_rare(&mut self, key: &str, value: &str) -> Result<Reader, PostgresError> {
        let setting = key.strip_prefix("options[");
        if let Some(name) = setting.and_then(|rest| rest.strip_suffix(']')) {
            // The server splits the options at spaces that have no backslash.
            let setting = format!("{name}={value}");
            let escaped = setting.replace('\\', "\\\\").replace(' ', "\\ ");
            self.options.push(format!("-c {escaped}"));
            return Ok(Reader::Extras);
        }

        match DEMANDS.iter().find(|(name, _)| *name == key) {
            None => Ok(Reader::Driver),
            Some((_, harmless)) if value.is_empty() || harmless.contains(&value) => {
                Ok(Reader::Extras)
            }
            Some(_) => Err(PostgresError::config(format!(
                "this client cannot honor the parameter `{key}` with that value; remove it if the \
                 connection is safe without it"
            ))),
        }
    }

    /// Completes `config`. As in libpq, parameters override the `authority`, and the `environment`
    /// fills in the rest.
    pub(super) fn complete(
        &mut self,
        config: &mut Config,
        authority: Authority,
        environment: Environment<'_>,
    ) -> Result<(), PostgresError> {
        let variable = |name| environment(name).filter(|value| !value.is_empty());

        if self.hosts.is_empty() {
            self.hosts = authority.hosts;
        }
        if self.ports.is_empty() {
            self.ports = authority.ports;
        }

        let lacks_host = self.hosts.is_empty() && config.get_hostaddrs().is_empty();
        if let Some(hosts) = variable("PGHOST").filter(|_| lacks_host) {
            self.read("host", &hosts)?;
        }
        if let Some(list) = variable("PGPORT").filter(|_| self.ports.is_empty()) {
            self.ports = ports("PGPORT", &list)?;
        }
        if let Some(name) = variable("PGDATABASE").filter(|_| config.get_dbname().is_none()) {
            config.dbname(name);
        }
        if let Some(user) = variable("PGUSER").filter(|_| config.get_user().is_none()) {
            config.user(user);
        }

        let lacks_password = config.get_password().is_none() && self.password_file.is_none();
        if let Some(password) = variable("PGPASSWORD").filter(|_| lacks_password) {
            config.password(password);
        }

        for (setting, name) in [
            (&mut self.tls.mode, "PGSSLMODE"),
            (&mut self.tls.root_certificate, "PGSSLROOTCERT"),
            (&mut self.tls.certificate, "PGSSLCERT"),
            (&mut self.tls.key, "PGSSLKEY"),
        ] {
            *setting = setting.take().or_else(|| variable(name));
        }

        self.apply(config);
        Ok(())
    }

    fn apply(&self, config: &mut Config) {
        for host in &self.hosts {
            config.host(host);
        }
        for port in &self.ports {
            config.port(*port);
        }

        if !self.options.is_empty() {
            config.options(self.options.join(" "));
        }
        if let Some(count) = self.keepalives_count.filter(|count| *count > 0) {
            config.keepalives_retries(count);
        }
    }
}

fn number<T: std::str::FromStr>(key: &str, value: &str) -> Result<T, PostgresError> {
    let invalid = |_| PostgresError::config(format!("invalid value for option `{key}`"));
    value.parse().map_err(invalid)
}

fn ports(key: &str, list: &str) -> Result<Vec<u16>, PostgresError> {
    let port = |text: &str| match text {
        "" => Ok(super::connector::DEFAULT_PORT),
        text => number(key, text),
    };
    list.split(',').map(port).collect()
}
