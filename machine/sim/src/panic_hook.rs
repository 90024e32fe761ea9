//! Observing and silencing the panics of one thread.
//!
//! # Design
//!
//! The panic hook is process-wide and tests run in parallel, so replacing it for each run would let
//! one test remove the hook of another. It is installed once, and consults the current thread.

use std::cell::{Cell, RefCell};
use std::panic::{PanicHookInfo, set_hook, take_hook};
use std::rc::Rc;
use std::sync::Once;

type Observer = Rc<dyn Fn(&PanicHookInfo<'_>)>;

thread_local! {
    static IS_SILENT: Cell<bool> = const { Cell::new(false) };
    static OBSERVER: RefCell<Option<Observer>> = const { RefCell::new(None) };
}

fn install_hook() {
    static INSTALL: Once = Once::new();

    INSTALL.call_once(|| {
        let previous = take_hook();
        set_hook(Box::new(move |panic| {
            // Thread-locals are unavailable during thread teardown.
            if let Ok(Some(observer)) = OBSERVER.try_with(|slot| slot.borrow().clone()) {
                observer(panic);
            }
            if !IS_SILENT.get() {
                previous(panic);
            }
        }));
    });
}

/// Restores the settings of the current thread, also when it unwinds.
struct Restore {
    is_silent: bool,
    observer: Option<Observer>,
}

impl Restore {
    fn new() -> Self {
        install_hook();
        Self {
            is_silent: IS_SILENT.get(),
            observer: OBSERVER.with_borrow(Clone::clone),
        }
    }
}

impl Drop for Restore {
    fn drop(&mut self) {
        IS_SILENT.set(self.is_silent);
        drop(OBSERVER.replace(self.observer.take()));
    }
}

/// Calls `run` with panic messages suppressed on the current thread, for the runs that
/// [`shrink`](crate::shrink) a failure.
///
/// ```
/// let result = greenroom_sim::without_panic_output(|| std::panic::catch_unwind(|| panic!()));
/// assert!(result.is_err());
/// ```
pub fn without_panic_output<T>(run: impl FnOnce() -> T) -> T {
    let _restore = Restore::new();
    IS_SILENT.set(true);
    run()
}

/// Calls `run`, and meanwhile calls `observer` for each panic on the current thread, including
/// those that are caught. If `observer` panics, the process aborts.
///
/// ```
/// let count = std::rc::Rc::new(std::cell::Cell::new(0));
/// let seen = count.clone();
/// greenroom_sim::observe_panics(
///     move |_| seen.set(seen.get() + 1),
///     || drop(std::panic::catch_unwind(|| panic!())),
/// );
/// assert_eq!(count.get(), 1);
/// ```
pub fn observe_panics<T>(
    observer: impl Fn(&PanicHookInfo<'_>) + 'static,
    run: impl FnOnce() -> T,
) -> T {
    let _restore = Restore::new();
    drop(OBSERVER.replace(Some(Rc::new(observer))));
    run()
}
