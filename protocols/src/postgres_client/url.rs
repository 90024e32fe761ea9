//! Extracts the libpq parameters that tokio-postgres 0.7 does not accept.

use std::path::PathBuf;

use percent_encoding::percent_decode_str;
use tokio_postgres::Config;

use super::PostgresError;
use super::tls::TlsOptions;
use crate::error_chain::format_chain;

#[derive(Debug)]
pub(super) struct Parsed {
    pub(super) config: Config,
    pub(super) tls: TlsOptions,
    pub(super) password_file: Option<PathBuf>,
}

/// Parses a URL or a `key=value` connection string. Errors never quote `url`, which may contain a
/// password.
pub(super) fn parse(url: &str) -> Result<Parsed, PostgresError> {
    let trimmed = url.trim();
    let is_url = trimmed.starts_with("postgres://") || trimmed.starts_with("postgresql://");
    let has_scheme = url.split('=').next().is_some_and(|key| key.contains(':'));
    if has_scheme && !is_url {
        return Err(PostgresError::config(
            "the URL must start with postgres:// or postgresql://",
        ));
    }

    let (base, query) = split_query(trimmed);
    let parameters = if is_url {
        query_parameters(query)
    } else {
        keyword_parameters(url)
    };

    let mut tls = TlsOptions::default();
    let mut password_file = None;
    let mut rest = Vec::new();
    for (text, value) in parameters {
        let key = text.split('=').next().unwrap_or_default().trim();
        match &*percent_decode_str(key).decode_utf8_lossy() {
            "sslmode" => tls.mode = Some(value),
            "sslrootcert" => tls.root_certificate = Some(value),
            "sslcert" => tls.certificate = Some(value),
            "sslkey" => tls.key = Some(value),
            "password_file" => password_file = Some(value.into()),
            "target_session_attrs" if value == "primary" => {
                rest.push("target_session_attrs=read-write")
            }
            _ => rest.push(text),
        }
    }

    let remainder = if is_url {
        // tokio-postgres takes everything before an `@` for credentials, even in the query.
        format!("{base}?{}", rest.join("&").replace('@', "%40"))
    } else {
        rest.join(" ")
    };
    let mut config = remainder
        .parse::<Config>()
        .map_err(|error| PostgresError::config_caused_by(format_chain(&error), error))?;

    // tokio-postgres refuses TLS without a host name, even if the name is not checked.
    if config.get_hosts().is_empty() {
        let addresses = config.get_hostaddrs().to_vec();
        for address in addresses {
            config.host(address.to_string());
        }
    }

    check_hosts(&config)?;
    if password_file.is_some() && config.get_password().is_some() {
        let reason = "the URL has both a password and `password_file`; remove one";
        return Err(PostgresError::config(reason));
    }

    Ok(Parsed {
        config,
        tls,
        password_file,
    })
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

/// Returns the text and the decoded value of each parameter in `a=1&b=2`.
fn query_parameters(query: &str) -> Vec<(&str, String)> {
    let value = |text: &str| {
        let (_, value) = text.split_once('=').unwrap_or_default();
        percent_decode_str(value).decode_utf8_lossy().into_owned()
    };

    query
        .split('&')
        .filter(|text| !text.is_empty())
        .map(|text| (text, value(text)))
        .collect()
}

/// Returns the text and the unquoted value of each parameter in `a=1 b = 'two words'`.
fn keyword_parameters(mut input: &str) -> Vec<(&str, String)> {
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
        parameters.push((text, value));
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
            let Parsed { config, tls, .. } = parse(url).unwrap();
            assert_eq!(config.get_password(), Some(&b"it's sslmode=x"[..]));
            assert_eq!(config.get_dbname(), Some("shop"));
            assert_eq!(tls.mode.as_deref(), Some("verify-full"));
            assert_eq!(tls.root_certificate.as_deref(), Some("my ca.pem"));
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
            let Parsed { config, tls, .. } = parse(url).unwrap();
            assert_eq!(config.get_user(), Some(user), "{url}");
            assert_eq!(
                config.get_hosts(),
                Config::new().host("db").get_hosts(),
                "{url}"
            );
            assert_eq!(tls.mode.as_deref(), Some("require"), "{url}");
        }
    }

    #[test]
    fn another_scheme_is_refused_without_quoting_the_password() {
        let error = parse("postgresql+asyncpg://ann:secret@db?sslmode=require")
            .unwrap_err()
            .to_string();
        assert!(!error.contains("secret"), "{error}");
    }

    #[test]
    fn errors_name_the_parameter_but_not_the_password() {
        let error = parse("postgres://ann:secret@db?sslmod=require").unwrap_err();
        assert!(std::error::Error::source(&error).is_some());
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");

        let error = error.to_string();
        assert!(
            error.contains("sslmod") && !error.contains("secret"),
            "{error}"
        );
    }
}
