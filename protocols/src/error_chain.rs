//! [`format_chain`]: the text of an error with its causes.

use std::error::Error;

/// Joins the messages of `error` and all of its sources.
pub(crate) fn format_chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }

    text
}
