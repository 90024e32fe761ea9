//! Splits a URL between tokio-postgres and our [`Extras`], and explains mistakes.
//!
//! # Design
//!
//! A password with an unescaped delimiter spills into the host, the database or the next parameter,
//! which errors and logs would then show. So such a URL is refused, and no error quotes a part that
//! could belong to a password. That includes the errors of the driver's parser.

use std::borrow::Cow;
use std::error::Error as _;
use std::path::PathBuf;

use percent_encoding::percent_decode_str;
use tokio_postgres::Config;
use tokio_postgres::config::Host;

use super::PostgresError;
use super::parameters::{Authority, Environment, Extras, Reader};
use super::tls::TlsOptions;

const ESCAPE_IN_URL: &str = "if the password has one of `@ / ? & %`, percent-encode it, as in \
                             `%40` for `@`, or use `password_file`";

const ESCAPE_IN_KEYWORDS: &str = "if the password is empty or has a space, put it in single \
                                  quotes, and a backslash before each `'` and `\\` in it";

#[derive(Debug)]
pub(super) struct Parsed {
    pub(super) config: Config,
    pub(super) tls: TlsOptions,
    pub(super) password_file: Option<PathBuf>,
    /// Whether percent-decoding has changed the password.
    pub(super) is_password_decoded: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntax {
    /// `postgres://ann@db/shop?a=1&b=2`
    Url,
    /// `a=1 b = 'two words'`
    Keywords,
}

struct Parameter<'a> {
    /// As written, with the key.
    text: &'a str,
    /// Without escapes and quotes.
    value: String,
}

impl Parameter<'_> {
    fn key(&self) -> Cow<'_, str> {
        let key = self.text.split('=').next().unwrap_or_default();
        percent_decode_str(key.trim()).decode_utf8_lossy()
    }
}

/// Parses a URL or a `key=value` connection string. Errors never quote `url`, which may contain a
/// password.
pub(super) fn parse(url: &str, environment: Environment<'_>) -> Result<Parsed, PostgresError> {
    let url = url.trim_start_matches('\u{feff}');
    let syntax = Syntax::of(url.trim())?;
    let (base, parameters) = match syntax {
        Syntax::Url => {
            let (base, query) = split_query(url.trim());
            (base, query_parameters(query))
        }
        Syntax::Keywords => ("", keyword_parameters(url)),
    };
    check_password_is_separate(base, &parameters)?;

    let (base, authority) = split_authority(base)?;

    let mut extras = Extras::default();
    let mut rest = Vec::new();
    for parameter in &parameters {
        let key = parameter.key();
        if key == "target_session_attrs" && parameter.value == "primary" {
            rest.push("target_session_attrs=read-write");
        } else if extras.read(&key, &parameter.value)? == Reader::Driver {
            // One at a time, to know which of them is at fault.
            rest.push(parameter.text);
            if let Err(error) = syntax.parse(&base, &rest) {
                return Err(syntax.explain(&base, &parameters, parameter, &error));
            }
        }
    }

    let mut config = syntax.parse(&base, &rest).map_err(|_| invalid_base())?;
    if extras.password_file.is_some() && config.get_password().is_some() {
        let reason = "the URL has both a password and `password_file`; remove one";
        return Err(PostgresError::config(reason));
    }

    let is_verbatim = |password| str::from_utf8(password).is_ok_and(|text| url.contains(text));
    let is_password_decoded =
        syntax == Syntax::Url && !config.get_password().is_none_or(is_verbatim);
    extras.complete(&mut config, authority, environment)?;

    // tokio-postgres refuses TLS without a host name, even if the name is not checked.
    if config.get_hosts().is_empty() {
        let addresses = config.get_hostaddrs().to_vec();
        for address in addresses {
            config.host(address.to_string());
        }
    }

    check_hosts(&config)?;

    Ok(Parsed {
        config,
        tls: extras.tls,
        password_file: extras.password_file,
        is_password_decoded,
    })
}

/// Takes the hosts out of `base`, which is a URL without its query, or empty. The driver would add
/// those of the parameters to them.
fn split_authority(base: &str) -> Result<(String, Authority), PostgresError> {
    let Some((scheme, _)) = base.split_once("://") else {
        return Ok((String::new(), Authority::default()));
    };

    let start = base
        .find('@')
        .map_or(scheme.len() + "://".len(), |at| at + 1);
    let len = base[start..].find('/').unwrap_or(base.len() - start);
    let (list, path) = base[start..].split_at(len);

    let config = format!("postgres://{list}").parse::<Config>();
    let config = config.map_err(|_| invalid_base())?;
    let name = |host: &Host| match host {
        Host::Tcp(name) => name.clone(),
        #[cfg(unix)]
        Host::Unix(path) => path.display().to_string(),
    };

    // The colons of an IPv6 address are in brackets.
    let has_port = |host: &str| host.rsplit(']').next().is_some_and(|end| end.contains(':'));
    let mut authority = Authority::default();
    authority.hosts.extend(config.get_hosts().iter().map(name));
    if list.split(',').any(has_port) {
        authority.ports.extend(config.get_ports());
    }

    Ok((format!("{}{path}", &base[..start]), authority))
}

impl Syntax {
    /// Fails for a text that has neither syntax.
    fn of(url: &str) -> Result<Self, PostgresError> {
        let is_url = url.starts_with("postgres://") || url.starts_with("postgresql://");
        let has_scheme = url.split('=').next().is_some_and(|key| key.contains(':'));

        let reason = if url.contains('\0') {
            "the URL has a zero byte; if it is from a file in UTF-16, save that as UTF-8"
        } else if url.starts_with(['"', '\'']) {
            "the URL is in quotes, which some readers of env files keep; remove them"
        } else if is_url && url.contains(['\r', '\n']) {
            "the URL has a line break; check whether a secret that was put into it ends with one"
        } else if is_url {
            return Ok(Self::Url);
        } else if has_scheme {
            "the URL must start with postgres:// or postgresql://"
        } else {
            return Ok(Self::Keywords);
        };

        Err(PostgresError::config(reason))
    }

    fn parse(self, base: &str, parameters: &[&str]) -> Result<Config, tokio_postgres::Error> {
        match self {
            // tokio-postgres takes everything before an `@` for credentials, even in the query.
            Self::Url => format!("{base}?{}", parameters.join("&").replace('@', "%40")).parse(),
            Self::Keywords => parameters.join(" ").parse(),
        }
    }

    /// Describes the `error` that the driver has reported on adding `faulty`, one of `all`.
    fn explain(
        self,
        base: &str,
        all: &[Parameter<'_>],
        faulty: &Parameter<'_>,
        error: &tokio_postgres::Error,
    ) -> PostgresError {
        if self.parse(base, &[]).is_err() {
            return invalid_base();
        }

        // The driver fills this message with a constant, and not with the input.
        let cause = error.source().map(ToString::to_string).unwrap_or_default();
        if cause.starts_with("invalid value for option") {
            return PostgresError::config(cause);
        }

        let index = all.element_offset(faulty).unwrap_or_default();
        let follows_password = all[..=index].iter().any(|other| other.key() == "password");
        let precedes_host = all[index..].iter().any(|other| other.text.contains('@'));

        let key = faulty.key();
        let is_word = key
            .chars()
            .all(|next| next.is_ascii_alphabetic() || next == '_');
        // A password in base64 ends like a parameter without a value.
        let has_value = faulty.value.contains(|next| next != '=');
        if is_word && has_value && !follows_password && !precedes_host {
            return PostgresError::config(format!("the parameter `{key}` is unknown or malformed"));
        }

        let remedy = match self {
            Self::Url => ESCAPE_IN_URL,
            Self::Keywords => ESCAPE_IN_KEYWORDS,
        };
        PostgresError::config(format!(
            "parameter {} is unknown or malformed, and is not shown because it may be part of a \
             password; {remedy}",
            index + 1
        ))
    }
}

fn invalid_base() -> PostgresError {
    PostgresError::config(format!(
        "the user, a host, a port or the database of the URL is invalid; {ESCAPE_IN_URL}"
    ))
}

/// Fails if a password would become part of a value that is not secret. `base` is the URL without
/// its query.
fn check_password_is_separate(
    base: &str,
    parameters: &[Parameter<'_>],
) -> Result<(), PostgresError> {
    let has_password = |text: &str| text.to_ascii_lowercase().contains("password=");
    let mut others = parameters.iter().filter(|other| other.key() != "password");

    let reason = if base.matches('@').count() > 1 {
        "the URL has more than one `@`; write `%40` for each one in the user, the password or the \
         database"
    } else if has_password(base) {
        "`password=` is not among the parameters of the URL; begin those with `/DATABASE?`"
    } else if others.any(|other| has_password(&other.value)) {
        "`password=` is part of another value; check that the value before it is not empty, and \
         separate the parameters with `&` in a URL, or else with spaces"
    } else {
        return Ok(());
    };

    Err(PostgresError::config(reason))
}

fn check_hosts(config: &Config) -> Result<(), PostgresError> {
    let hosts = config.get_hosts().len();
    let addresses = config.get_hostaddrs().len();
    let ports = config.get_ports().len();

    let reason = if addresses > 0 && addresses != hosts {
        "give one `hostaddr` for each host"
    } else if ports > 1 && ports != hosts {
        "give one port for all hosts, or one for each"
    } else {
        return Ok(());
    };

    Err(PostgresError::config(reason))
}

/// Splits a URL before its query. As in libpq, the credentials may contain a `?`.
fn split_query(url: &str) -> (&str, &str) {
    let (_, rest) = url.split_once("://").unwrap_or_default();
    let rest = match rest.split_once('@') {
        Some((credentials, rest)) if !credentials.contains('/') => rest,
        _ => rest,
    };

    match rest.split_once('?') {
        Some((_, query)) => (&url[..url.len() - query.len() - 1], query),
        None => (url, ""),
    }
}

/// Returns the parameters in `a=1&b=2`.
fn query_parameters(query: &str) -> Vec<Parameter<'_>> {
    let value = |text: &str| {
        let (_, value) = text.split_once('=').unwrap_or_default();
        percent_decode_str(value).decode_utf8_lossy().into_owned()
    };

    query
        .split('&')
        .filter(|text| !text.is_empty())
        .map(|text| Parameter {
            text,
            value: value(text),
        })
        .collect()
}

/// Returns the parameters in `a=1 b = 'two words'`.
fn keyword_parameters(mut input: &str) -> Vec<Parameter<'_>> {
    let mut parameters = Vec::new();
    while !input.trim().is_empty() {
        let (_, rest) = input.split_once('=').unwrap_or_default();
        let rest = rest.trim_start();
        let quoted = rest.strip_prefix('\'');
        let mut chars = quoted.unwrap_or(rest).chars();

        let mut value = String::new();
        while let Some(next) = chars.next() {
            match next {
                '\\' => value.extend(chars.next()),
                '\'' if quoted.is_some() => break,
                _ if quoted.is_none() && next.is_whitespace() => break,
                _ => value.push(next),
            }
        }

        let (text, unparsed) = input.split_at(input.len() - chars.as_str().len());
        parameters.push(Parameter { text, value });
        input = unparsed;
    }

    parameters
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_syntaxes_yield_the_same_settings() {
        for url in [
            "postgres://ann:it's%20sslmode=x@db/shop?sslmode=verify-full\
             &sslrootcert=my%20ca.pem&target_session_attrs=primary",
            "host=db sslmode = verify-full password='it\\'s sslmode=x' user=ann dbname=shop \
             sslrootcert='my ca.pem' target_session_attrs=primary",
        ] {
            let Parsed { config, tls, .. } = parse(url, &|_| None).unwrap();
            assert_eq!(config.get_password(), Some(&b"it's sslmode=x"[..]));
            assert_eq!(config.get_dbname(), Some("shop"));
            assert_eq!(tls.mode.as_deref(), Some("verify-full"));
            assert_eq!(tls.root_certificate.as_deref(), Some("my ca.pem"));
        }
    }

    #[test]
    fn forms_of_libpq_and_sqlx_mean_what_they_do_there() {
        let environment = |name: &str| match name {
            "PGUSER" => Some("ann".to_owned()),
            "PGPORT" => Some("7".to_owned()),
            _ => None,
        };

        for (url, expected) in [
            ("postgres://db?port=6432", "host=db port=6432 user=ann"),
            ("postgres://bo@[::1]/x", "host=::1 port=7 user=bo dbname=x"),
            ("postgres://db:1?host=/run", "host=/run port=1 user=ann"),
            (
                "postgres://?host=a,b&port=1,2",
                "host=a,b port=1,2 user=ann",
            ),
            (
                "host=db keepalives_count=3 sslrootcert=''",
                "host=db port=7 user=ann keepalives_retries=3",
            ),
            (
                "postgres://db?gssencmode=disable&client_encoding=utf8&statement-cache-capacity=0",
                "host=db port=7 user=ann",
            ),
            (
                "postgres://db?options[search_path]=a%20b&options=-cjit%3Doff",
                r"host=db port=7 user=ann options='-c search_path=a\\ b -cjit=off'",
            ),
        ] {
            let Parsed { config, tls, .. } = parse(url, &environment).unwrap();
            assert_eq!(config, expected.parse().unwrap(), "{url}");
            assert_eq!(tls.root_certificate, None);
        }

        let tls = parse("postgres://db?ssl-mode=REQUIRE&ssl-ca=a", &environment)
            .unwrap()
            .tls;
        assert_eq!(tls.mode.as_deref(), Some("require"));
        assert_eq!(tls.root_certificate.as_deref(), Some("a"));
    }

    #[test]
    fn protection_that_the_client_lacks_is_refused() {
        for parameter in [
            "gssencmode=require",
            "require_auth=scram-sha-256",
            "ssl_min_protocol_version=TLSv1.3",
            "sslcrl=revoked.pem",
        ] {
            let error = parse(&format!("host=db {parameter}"), &|_| None).unwrap_err();
            assert!(error.to_string().contains("cannot honor"), "{error}");
        }
    }

    #[test]
    fn unusual_urls_keep_their_host_and_sslmode() {
        for (url, user) in [
            ("postgres://ann:a?b@db/shop?sslmode=require", "ann"),
            (
                "postgres://db/shop?user=ann@corp&sslmode=require",
                "ann@corp",
            ),
            ("postgres://ann@db/shop?ssl%6Dode=require", "ann"),
            (" postgres://ann@db/shop?sslmode=require\n", "ann"),
        ] {
            let Parsed { config, tls, .. } = parse(url, &|_| None).unwrap();
            assert_eq!(config.get_user(), Some(user), "{url}");
            assert_eq!(
                config.get_hosts(),
                Config::new().host("db").get_hosts(),
                "{url}"
            );
            assert_eq!(tls.mode.as_deref(), Some("require"), "{url}");
        }
    }
}
