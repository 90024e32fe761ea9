//! [`AdminToken`]: the secret that reveals names, keys and payloads (feature `axum`).

use std::fmt;
use std::ops::RangeInclusive;
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, HeaderValue};
use subtle::ConstantTimeEq;

use crate::config_error::ConfigError;

/// 32 random hexadecimal digits have 128 bits. The limit leaves room for a request's other headers.
const LENGTHS: RangeInclusive<usize> = 32..=1_024;

/// The secret with which an operator sees the names and keys of actors in the
/// [dashboard](crate::System::dashboard). It has 32 to 1,024 ASCII characters and no spaces.
/// Parsing ignores surrounding whitespace and a byte order mark, and `Debug` does not print it.
///
/// ```
/// assert!("secret".parse::<greenroom::AdminToken>().is_err());
/// ```
#[derive(Clone)]
pub struct AdminToken(Arc<str>);

impl AdminToken {
    /// Returns whether `headers` have `Authorization: Bearer` with this token. The time that this
    /// takes does not reveal its characters.
    #[must_use]
    pub fn is_in(&self, headers: &HeaderMap) -> bool {
        let Some(header) = headers.get(AUTHORIZATION) else {
            return false;
        };
        let Some((scheme, token)) = header.to_str().ok().and_then(|text| text.split_once(' '))
        else {
            return false;
        };

        scheme.eq_ignore_ascii_case("bearer")
            && bool::from(token.as_bytes().ct_eq(self.0.as_bytes()))
    }

    /// Returns the value of the header `Authorization` that has this token.
    #[doc(hidden)]
    #[must_use]
    pub fn to_authorization(&self) -> HeaderValue {
        let value = HeaderValue::try_from(format!("Bearer {}", self.0));
        let mut value = value.expect("a token has only visible ASCII characters");
        value.set_sensitive(true);
        value
    }

    /// Returns whether `path` may be a token that was given in place of its file. An error must
    /// not quote such a path.
    #[doc(hidden)]
    #[must_use]
    pub fn resembles(path: &Path) -> bool {
        !path.exists() && path.to_string_lossy().parse::<Self>().is_ok()
    }
}

impl FromStr for AdminToken {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        // Editors on Windows start a file with a byte order mark.
        let text = text.trim_start_matches('\u{feff}').trim();
        if LENGTHS.contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Ok(Self(text.into()));
        }

        // Every other byte is zero, as in a file from the `>` of Windows PowerShell.
        if text.contains('\0') {
            let reason = "the token is in UTF-16 or binary; save it as ASCII or UTF-8 text";
            return Err(ConfigError::new("token", reason));
        }

        let (min, max) = LENGTHS.into_inner();
        let reason = format!(
            "a token is one line of {min} to {max} ASCII characters without spaces; create a \
             token with `openssl rand -hex 32`"
        );
        Err(ConfigError::new("token", &reason))
    }
}

impl fmt::Debug for AdminToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AdminToken").finish_non_exhaustive()
    }
}
