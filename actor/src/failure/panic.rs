//! Panics of the user's code: caught, turned into failures, with their place where asked for.

use std::any::Any;
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::failure::Failure;

thread_local! {
    /// The last panic of this thread, between the hook and the catch.
    static LAST_PANIC: RefCell<Option<PanicRecord>> = const { RefCell::new(None) };
}

/// What the hook saw of a panic.
struct PanicRecord {
    location: String,
    message: String,
}

/// Adds the place of a panic (`file:line:column`) to the failures that it causes.
///
/// Only the process-wide panic hook knows the place, so this is an opt-in for the program's `main`:
/// it wraps the hook that is installed and calls it as before. Without it a failure has the
/// panic's message alone. So it has where a panic is raised again (`resume_unwind`), which calls no
/// hook.
///
/// ```
/// greenroom::panic::install_hook();
/// ```
pub fn install_hook() {
    let previous = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        let record = info.location().map(|location| PanicRecord {
            location: location.to_string(),
            message: panic_message(info.payload()).to_owned(),
        });
        // A thread that is being torn down has no slot any more: then the place stays unknown.
        let _ = LAST_PANIC.try_with(|slot| *slot.borrow_mut() = record);
        previous(info);
    }));
}

/// Where a caught panic happened. The last one that the hook saw may be another, which the user's
/// code caught itself.
pub(super) fn take_panic_location(payload: &(dyn Any + Send)) -> Option<String> {
    let last = LAST_PANIC
        .try_with(|slot| slot.borrow_mut().take())
        .ok()??;
    (last.message == panic_message(payload)).then_some(last.location)
}

/// What a panic says.
fn panic_message(payload: &(dyn Any + Send)) -> &str {
    let constant = payload.downcast_ref::<&'static str>().copied();
    let formatted = || payload.downcast_ref::<String>().map(String::as_str);
    constant.or_else(formatted).unwrap_or("(no text)")
}

/// Runs code of the user's that may panic; a panic becomes a [`Failure`].
pub(crate) fn catch_panic<T>(f: impl FnOnce() -> T) -> Result<T, Failure> {
    catch_unwind(AssertUnwindSafe(f)).map_err(Failure::from_panic)
}

/// Runs code whose panic has nobody to be reported to (a drop after the end): logged, not raised.
pub(crate) fn suppress_panic(f: impl FnOnce()) {
    if let Err(payload) = catch_unwind(AssertUnwindSafe(f)) {
        log_and_leak(payload);
    }
}

#[cold]
fn log_and_leak(payload: Box<dyn Any + Send>) {
    // The payload could panic again when dropped, without end: it is leaked, once.
    tracing::error!(panic = panic_message(&*payload), "a destructor panicked");
    Box::leak(payload);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panic_message_handles_static_and_formatted_payloads() {
        let number = 7;
        let formatted = catch_unwind(|| panic!("number {number}"));
        assert_eq!(
            panic_message(&*formatted.expect_err("it panicked")),
            "number 7"
        );
        let constant = catch_unwind(|| panic!("plain"));
        assert_eq!(panic_message(&*constant.expect_err("it panicked")), "plain");
        assert_eq!(panic_message(&7_u8), "(no text)");
    }
}
