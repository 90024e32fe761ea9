//! Catches panics in user code and converts them into failures, optionally with source locations.

use std::any::Any;
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use greenroom_resilience::logging;

use super::failure::Failure;

thread_local! {
    /// This thread's most recent panic, stored by the panic hook until the panic is caught.
    static LAST_PANIC: RefCell<Option<PanicRecord>> = const { RefCell::new(None) };
}

/// The details of a panic, as recorded by the panic hook.
struct PanicRecord {
    location: String,
    message: String,
}

/// Installs a panic hook that adds the source location (`file:line:column`) to failures caused by
/// panics.
///
/// Only the process-wide panic hook has access to the location, so this is opt-in: call it from
/// `main`. The previously installed hook is still called. Without this hook, a failure contains
/// only the panic message. The same is true of a panic that is re-raised with `resume_unwind`,
/// which does not call the hook.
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

        // Thread-locals are unavailable during thread teardown; the location then stays unknown.
        let _ = LAST_PANIC.try_with(|slot| *slot.borrow_mut() = record);
        previous(info);
    }));
}

/// Returns the source location of the panic with this `payload`. The messages are compared because
/// the last recorded panic may be a different one that user code caught itself.
pub(super) fn take_panic_location(payload: &(dyn Any + Send)) -> Option<String> {
    let last = LAST_PANIC
        .try_with(|slot| slot.borrow_mut().take())
        .ok()??;
    (last.message == panic_message(payload)).then_some(last.location)
}

/// Returns the message of a panic, or a placeholder if its payload is not a string.
fn panic_message(payload: &(dyn Any + Send)) -> &str {
    let constant = payload.downcast_ref::<&'static str>().copied();
    let formatted = || payload.downcast_ref::<String>().map(String::as_str);
    constant.or_else(formatted).unwrap_or("(no message)")
}

/// Runs `f`, converting a panic into a [`Failure`]. What `f` has borrowed mutably may be left in an
/// inconsistent state.
///
/// # Errors
///
/// Returns the message of the panic, and its location if the [hook](install_hook) is installed.
///
/// ```
/// let failure = greenroom::panic::catch_panic(|| panic!("no seats")).unwrap_err();
/// assert_eq!(failure.to_string(), "panicked: no seats");
/// ```
pub fn catch_panic<T>(f: impl FnOnce() -> T) -> Result<T, Failure> {
    catch_unwind(AssertUnwindSafe(f)).map_err(Failure::from_panic)
}

/// Runs `f`, logging a panic instead of propagating it. Use this where the panic cannot be reported
/// to any actor, such as in a destructor that runs after termination.
pub(crate) fn suppress_panic(f: impl FnOnce()) {
    if let Err(payload) = catch_unwind(AssertUnwindSafe(f)) {
        log_and_leak(payload);
    }
}

#[cold]
fn log_and_leak(payload: Box<dyn Any + Send>) {
    #[cfg(feature = "testkit")]
    crate::process::TestScope::record_panic(panic_message(&*payload));

    // Dropping the payload could panic again, indefinitely, so it is leaked.
    logging::error!(panic = panic_message(&*payload), "a destructor panicked");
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
            panic_message(&*formatted.expect_err("the closure panics")),
            "number 7"
        );

        let constant = catch_unwind(|| panic!("plain"));
        assert_eq!(
            panic_message(&*constant.expect_err("the closure panics")),
            "plain"
        );
        assert_eq!(panic_message(&7_u8), "(no message)");
    }
}
