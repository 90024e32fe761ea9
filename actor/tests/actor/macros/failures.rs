//! Methods whose errors fail the actor, and methods whose errors are replies.

use std::num::ParseIntError;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::{DeadLetterReason, Outcome};
use tokio::time::timeout;

#[derive(Default)]
struct Parser {
    sum: i64,
}

#[actor]
impl Parser {
    #[message]
    async fn parse(&mut self, text: String) -> ActorResult {
        self.sum += text.parse::<i64>()?;
        Ok(())
    }

    #[message]
    fn parse_at_once(&mut self, text: String) -> ActorResult {
        self.sum += text.parse::<i64>()?;
        Ok(())
    }

    #[message]
    async fn sum(&mut self) -> i64 {
        self.sum
    }

    #[message]
    async fn divide(&mut self, by: i64) -> i64 {
        self.sum / by
    }
}

#[tokio::test(start_paused = true)]
async fn actor_result_error_fails_the_actor() {
    let system = System::new("failures");
    let mut dead_letters = system.dead_letters(8);
    let parser = system.spawn("parser", Parser::default).await.unwrap();
    parser.parse("20".into()).await.unwrap();
    parser.parse_at_once("22".into()).await.unwrap();
    assert_eq!(parser.sum().await.unwrap(), 42);

    for variant in ["Parse", "ParseAtOnce"] {
        match variant {
            "Parse" => parser.parse("x".into()).await.unwrap(),
            _ => parser.parse_at_once("y".into()).await.unwrap(),
        }

        let dead_letter = timeout(Duration::from_secs(1), dead_letters.recv()).await;
        let dead_letter = dead_letter.expect("the message fails the actor").unwrap();
        assert_eq!(dead_letter.variant, variant);

        let DeadLetterReason::Failed(failure) = dead_letter.reason else {
            panic!("{dead_letter:?}")
        };

        assert!(failure.downcast_ref::<ParseIntError>().is_some());
        assert_eq!(parser.sum().await.unwrap(), 0, "expected a restart");
    }
}

#[tokio::test]
async fn panic_in_a_method_fails_its_ask() {
    let system = System::new("failures");
    let parser = system.spawn("parser", Parser::default).await.unwrap();
    let failed = parser.divide(0).await.unwrap_err();
    assert!(
        matches!(&failed, AskError::Failed(failure) if failure.is_panic()),
        "{failed}"
    );
    assert_eq!(failed.outcome(), Outcome::Unknown);
}

/// Parses its text in every hook and handler.
struct Loader(&'static str);

#[actor]
impl Loader {
    #[started]
    async fn open(&mut self) -> anyhow::Result<()> {
        self.0.parse::<u8>()?;
        Ok(())
    }

    #[signal]
    fn on_signal(&mut self) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        Err("unexpected signal".into())
    }

    #[stopped]
    fn close(&mut self) -> Result<(), ParseIntError> {
        self.0.parse::<u8>().map(drop)
    }

    #[message(tell)]
    async fn load(&mut self, text: &'static str) -> anyhow::Result<()> {
        self.0 = text;
        self.open().await
    }

    #[message]
    async fn load_and_reply(&mut self, reply: Reply<()>) -> anyhow::Result<()> {
        self.load("x").await?;
        reply.send(());
        Ok(())
    }

    #[message]
    async fn check(&mut self) -> anyhow::Result<()> {
        self.load("kept").await
    }

    #[message]
    fn text(&mut self) -> &'static str {
        self.0
    }
}

#[tokio::test(start_paused = true)]
async fn other_results_fail_the_actor_unless_they_are_the_reply() {
    let system = System::new("failures");
    let is_parse_error = |failure: &Failure| failure.downcast_ref::<ParseIntError>().is_some();
    let refused = system.spawn("loader", || Loader("x")).await;
    assert!(matches!(&refused, Err(SpawnError::Failed(failure)) if is_parse_error(failure)));

    let loader = system.spawn("loader", || Loader("1")).await.unwrap();
    loader.check().await.unwrap().unwrap_err();
    assert_eq!(loader.text().await.unwrap(), "kept");

    loader.load("x").await.unwrap();
    assert_eq!(loader.text().await.unwrap(), "1", "expected a restart");

    let failed = loader.load_and_reply().await;
    assert!(matches!(&failed, Err(AskError::Failed(failure)) if is_parse_error(failure)));

    loader.check().await.unwrap().unwrap_err();
    loader.stop();
    let reason = loader.terminated().await;
    assert!(
        matches!(reason, StopReason::Stopped),
        "an error in `stopped` is only logged"
    );
}
