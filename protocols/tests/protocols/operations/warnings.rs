//! The warnings that are logged when nodes cannot connect.

use std::fmt::Debug;
use std::sync::Arc;

use greenroom::System;
use greenroom::remote::Node;
use greenroom::remote::TestCa;
use parking_lot::Mutex;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

/// The captured log lines of one level, WARN by default.
#[derive(Clone, Default)]
pub(crate) struct Warnings(Arc<Mutex<Vec<String>>>, Option<Level>);

impl Warnings {
    pub(super) fn with_level(level: Level) -> Self {
        Self(Arc::default(), Some(level))
    }

    #[cfg(unix)]
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    pub(crate) fn count(&self, parts: &[&str]) -> usize {
        let matches = |line: &&String| parts.iter().all(|part| line.contains(part));
        self.0.lock().iter().filter(matches).count()
    }

    /// Records the warnings of this thread until the result is dropped.
    pub(crate) fn capture(&self) -> impl Sized {
        // With only one dispatcher, `tracing` lets tests on other threads disable a call site.
        let second = Dispatch::new(Self::default());
        (second, tracing::subscriber::set_default(self.clone()))
    }

    #[track_caller]
    pub(super) fn assert_count(&self, parts: &[&str], count: usize) {
        let actual = self.count(parts);
        assert_eq!(actual, count, "{parts:?} in {:#?}", self.0.lock());
    }
}

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == self.1.unwrap_or(Level::WARN)
    }

    fn event(&self, event: &Event<'_>) {
        let mut fields = Vec::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            fields.push(format!("{field}={value:?}"))
        });
        self.0.lock().push(fields.join(" "));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

#[tokio::test]
async fn node_without_tls_is_told_that_its_peer_may_use_it() {
    let system = System::new("test");
    let identity = TestCa::new().unwrap().issue("secure").unwrap();
    let secure = Node::builder("secure", "127.0.0.1:0").tls(identity.identity());
    let secure = secure.start(&system).await.unwrap();
    let plain = Node::builder("plain", "127.0.0.1:0").start(&system).await;
    let error = plain.unwrap().connect(secure.address()).await.unwrap_err();
    assert!(error.to_string().contains("all nodes use TLS"), "{error}");
}

#[tokio::test]
async fn repeated_handshake_failures_are_logged_once_on_each_side() {
    let warnings = Warnings::default();
    let _guard = warnings.capture();

    let system = System::new("test");
    let start = async |name: &str| {
        let identity = TestCa::new().unwrap().issue(name).unwrap().identity();
        Node::builder(name, "127.0.0.1:0")
            .tls(identity)
            .start(&system)
            .await
            .unwrap()
    };

    let client = start("client").await;
    let server = start("server").await;
    for _ in 0..10 {
        client.connect(server.address()).await.unwrap_err();
    }

    warnings.assert_count(&["node=client", "invalid peer certificate"], 1);
    warnings.assert_count(&["node=server", "127.0.0.1", "alert"], 1);
}
