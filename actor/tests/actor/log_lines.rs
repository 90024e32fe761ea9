//! A user's text in the default format of `tracing-subscriber`: it stays in its line.

use std::fmt;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom_resilience::logging;
use parking_lot::Mutex;
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, Level};

/// It starts a line, sets a color in two ways, and reverses the direction of the text.
const FORGERY: &str = "ann\r\nforged\x1b[31m\u{9b}31m\u{2028}\u{202e}";
const ESCAPED: &str = r"ann\r\nforged\u{1b}[31m\u{9b}31m\u{2028}\u{202e}";

#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<u8>>>);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns what `work` logs at INFO and above.
async fn log_of(work: impl Future<Output = ()>) -> String {
    let output = Output::default();
    let writer = output.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(Level::INFO)
        .with_ansi(false)
        .with_target(false)
        .without_time()
        .with_writer(move || writer.clone());

    // With only one dispatcher, `tracing` lets tests on other threads disable a call site.
    let _second = Dispatch::new(NoSubscriber::new());
    let _guard = tracing::subscriber::set_default(subscriber.finish());
    work.await;

    String::from_utf8(output.0.lock().clone()).expect("the log is UTF-8")
}

struct Cart;

#[actor]
impl Cart {
    #[message]
    fn fail(&mut self, reason: String) -> ActorResult {
        Err(Failure::message(reason))
    }

    #[message]
    fn panic(&mut self, reason: String) {
        std::panic::resume_unwind(Box::new(reason));
    }
}

#[tokio::test(start_paused = true)]
async fn keys_failures_and_panics_stay_in_their_line() {
    let log = log_of(async {
        let system = System::new("shop");
        let carts = system.keyed_actors("carts", |_: &String| Cart).await;
        let carts = carts.unwrap();
        let cart = |key: &str| carts.get(&key.to_owned()).unwrap();

        _ = cart(FORGERY).fail("no stock".to_owned()).await;
        _ = cart("bob").fail(FORGERY.to_owned()).await;
        _ = cart("cat").panic(FORGERY.to_owned()).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    })
    .await;

    let failures = log.lines().filter(|line| line.contains("a child failed"));
    let escaped = failures.filter(|line| line.contains(ESCAPED));
    assert_eq!(escaped.count(), 3, "{log}");
    assert_eq!(log.matches("forged").count(), log.matches(ESCAPED).count());
}

#[tokio::test]
async fn every_kind_of_field_is_escaped_once() {
    let text = FORGERY;
    let raw = fmt::from_fn(|f| f.write_str(text));
    let ordinary = r#"größe "C:\a""#;

    let log = log_of(async {
        let _span = logging::info_span!("job", %text).entered();
        logging::warn!(text, a = %text, b = ?text, ?raw, c = format_args!("{text}"), "{text}");
        logging::info!(%ordinary, count = 1, "done");
        logging::debug!(a = %unevaluated(), b = unevaluated(), "{}", unevaluated());
    })
    .await;

    let expected = format!(
        " WARN job{{text=@}}: @ text=\"@\" a=@ b=\"@\" raw=@ c=@\n \
         INFO job{{text=@}}: done ordinary={ordinary} count=1\n"
    );
    assert_eq!(log, expected.replace('@', ESCAPED));
}

fn unevaluated() -> u8 {
    panic!("a disabled event should evaluate nothing")
}
