//! User-supplied keys for timers, message coalescing and hash routing.

/// A numeric or string key for timers, message coalescing and hash routing.
///
/// Convert a `u64`, `u32`, `&str` or `String` with `into()`. The key is a concrete type so that
/// comparing keys never runs user code.
///
/// ```
/// use greenroom::Key;
///
/// assert_eq!(Key::from("flush"), Key::from(String::from("flush")));
/// assert_ne!(Key::from(7u64), Key::from("7"));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Key {
    /// A numeric key, such as an account or device id.
    Number(u64),
    /// A string key.
    Text(Box<str>),
}

impl From<u64> for Key {
    fn from(key: u64) -> Self {
        Self::Number(key)
    }
}

impl From<u32> for Key {
    fn from(key: u32) -> Self {
        Self::Number(key.into())
    }
}

impl From<&str> for Key {
    fn from(key: &str) -> Self {
        Self::Text(key.into())
    }
}

impl From<String> for Key {
    fn from(key: String) -> Self {
        Self::Text(key.into())
    }
}
