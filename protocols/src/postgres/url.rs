//! Extracts the libpq parameters that tokio-postgres 0.7 does not accept.

use percent_encoding::percent_decode_str;
use tokio_postgres::Config;

use super::tls::TlsOptions;
use crate::journal::StorageError;

/// Errors never quote `url`, which may contain a password.
pub(super) fn parse(url: &str) -> Result<(Config, TlsOptions), String> {
    let is_url = url.starts_with("postgres://") || url.starts_with("postgresql://");
    let (base, query) = url.split_once('?').unwrap_or((url, ""));
    let parameters = if is_url {
        query_parameters(query)
    } else {
        keyword_parameters(url)
    };
    let (mut tls, mut rest) = (TlsOptions::default(), Vec::new());
    for (text, value) in parameters {
        match text.split('=').next().unwrap_or_default().trim() {
            "sslmode" => tls.mode = Some(value),
            "sslrootcert" => tls.root_certificate = Some(value),
            "sslcert" => tls.certificate = Some(value),
            "sslkey" => tls.key = Some(value),
            "target_session_attrs" if value == "primary" => {
                rest.push("target_session_attrs=read-write")
            }
            _ => rest.push(text),
        }
    }
    let rest = match is_url {
        true => format!("{base}?{}", rest.join("&")),
        false => rest.join(" "),
    };
    let config = rest
        .parse::<Config>()
        .map_err(|error| StorageError::of(&error).0)?;
    Ok((config, tls))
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
        let rest = input.split_once('=').unwrap_or_default().1.trim_start();
        let quoted = rest.strip_prefix('\'');
        let (mut chars, mut value) = (quoted.unwrap_or(rest).chars(), String::new());
        while let Some(next) = chars.next() {
            match next {
                '\\' => value.extend(chars.next()),
                '\'' if quoted.is_some() => break,
                _ if quoted.is_none() && next.is_whitespace() => break,
                _ => value.push(next),
            }
        }
        parameters.push((&input[..input.len() - chars.as_str().len()], value));
        input = chars.as_str();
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
            let (config, tls) = parse(url).unwrap();
            assert_eq!(config.get_password(), Some(&b"it's sslmode=x"[..]));
            assert_eq!(config.get_dbname(), Some("shop"));
            assert_eq!(tls.mode.as_deref(), Some("verify-full"));
            assert_eq!(tls.root_certificate.as_deref(), Some("my ca.pem"));
        }
    }

    #[test]
    fn errors_name_the_parameter_but_not_the_password() {
        let error = parse("postgres://ann:secret@db?sslmod=require").unwrap_err();
        assert!(
            error.contains("sslmod") && !error.contains("secret"),
            "{error}"
        );
    }
}
