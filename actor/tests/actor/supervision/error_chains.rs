//! Conversion of `anyhow`, boxed and plain errors into failures, and access to their sources.

use std::error::Error;
use std::{fmt, io};

use anyhow::Context as _;
use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, RestartType};
use greenroom_resilience::Pipeline;

use crate::support::*;

type BoxError = Box<dyn Error + Send + Sync>;

fn disk_full() -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::StorageFull, "disk full"))
}

#[derive(Debug, thiserror::Error)]
#[error("saving")]
struct SaveError(#[from] io::Error);

#[derive(Debug, thiserror::Error)]
#[error("fatal")]
struct Fatal;

/// Fails in the way that its message selects, or replies with the number of messages so far.
struct Archive(u32);

impl Actor for Archive {
    type Msg = (usize, Reply<u32>);

    async fn handle(&mut self, (way, reply): Self::Msg, _: &mut Context<Self>) -> ActorResult {
        self.0 += 1;
        let as_anyhow = || disk_full().map_err(anyhow::Error::from);
        match way {
            0 => disk_full()?,
            1 => disk_full().map_err(BoxError::from)?,
            2 => as_anyhow()?,
            3 => disk_full().context("writing")?,
            4 => as_anyhow().context("writing").context("archiving")?,
            5 => disk_full().map_err(SaveError)?,
            6 => disk_full().map_err(SaveError).context("archiving")?,
            7 => disk_full().context("writing").map_err(BoxError::from)?,
            _ => reply.send(self.0),
        }

        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn supervisor_finds_the_cause_and_the_chain_is_printed() {
    let strategy = one_for_one().on_failure(|failure| match failure.downcast_ref::<io::Error>() {
        Some(error) if error.kind() == io::ErrorKind::StorageFull => OnFailure::Resume,
        _ => OnFailure::Stop,
    });
    let strategy = strategy.intensity(100, secs(1));
    let system = System::builder("chains").supervision(strategy).build();
    let archive = system.spawn("archive", || Archive(0)).await.unwrap();

    let chains = [
        "disk full",
        "disk full",
        "disk full",
        "writing: disk full",
        "archiving: writing: disk full",
        "saving: disk full",
        "archiving: saving: disk full",
        "writing: disk full",
    ];

    for (way, chain) in chains.into_iter().enumerate() {
        let result = archive.ask(|reply| (way, reply)).await;
        let Err(AskError::Failed(failure)) = result else {
            panic!("way {way}: {result:?}")
        };

        assert_eq!(format!("{failure:#}"), chain);
        assert_eq!(format!("{failure:?}"), format!("Failure({chain})"));
        assert_eq!(Some(&*failure.to_string()), chain.split(':').next());
        assert!(failure.downcast_ref::<Fatal>().is_none());
    }

    assert_eq!(archive.ask(|reply| (8, reply)).await.unwrap(), 9);
}

#[tokio::test(start_paused = true)]
async fn guarded_ask_keeps_the_cause() {
    let system = System::new("chains");
    let archive = system.spawn("archive", || Archive(0)).await.unwrap();
    let archive = archive.guarded(&Pipeline::builder("archive").build().unwrap());
    let failure = Failure::from(archive.ask(|reply| (3, reply)).await.unwrap_err());
    let expected = "the handler failed: writing: disk full";
    assert_eq!(format!("{failure:#}"), expected);
    assert!(failure.downcast_ref::<io::Error>().is_some());
}

#[tokio::test(start_paused = true)]
async fn fatal_error_of_an_essential_actor_keeps_the_cause() {
    let system = System::new("chains");
    let archive = system.spawn("archive", || Archive(0));
    let archive = archive.restart(RestartType::Temporary).essential();
    let archive = archive.await.unwrap();
    archive.ask(|reply| (4, reply)).await.unwrap_err();

    let failure = system.failed().await;
    let expected = "/user/archive: archiving: writing: disk full";
    assert_eq!(format!("{failure:#}"), expected);
    assert!(failure.downcast_ref::<io::Error>().is_some());
}

#[test]
fn failure_keeps_its_cause_in_an_anyhow_error() {
    let error = anyhow::Error::from(Failure::from(disk_full().unwrap_err()));
    assert_eq!(format!("{error:#}"), "an actor or task failed: disk full");
    assert!(Failure::from(error).downcast_ref::<io::Error>().is_some());
}

#[test]
fn typed_anyhow_context_is_found() {
    let failure = Failure::from(disk_full().context(Fatal).context("outer").unwrap_err());
    assert!(failure.downcast_ref::<Fatal>().is_some());
    assert!((*failure).downcast_ref::<io::Error>().is_none());
}

#[test]
fn source_that_its_wrapper_prints_is_not_repeated() {
    let inner = Failure::from(disk_full().context("writing").unwrap_err());
    let failure = Failure::from(AskError::Failed(inner));
    let expected = "the handler failed: writing: disk full";
    assert_eq!(format!("{failure:#}"), expected);
    assert!(failure.downcast_ref::<io::Error>().is_some());
}

#[test]
fn chain_that_the_outermost_error_prints_is_not_repeated() {
    let error = disk_full().context("writing").unwrap_err();
    let message = format!("saving: {error:#}");
    let failure = Failure::from(error.context(message));
    assert_eq!(format!("{failure:#}"), "saving: writing: disk full");
}

/// An error with a faulty `source`.
#[derive(Debug)]
enum Faulty {
    Ping,
    Pong,
    Panics,
}

impl fmt::Display for Faulty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

impl Error for Faulty {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Ping => Some(&Self::Pong),
            Self::Pong => Some(&Self::Ping),
            Self::Panics => panic!("injected source panic"),
        }
    }
}

#[test]
fn cyclic_chain_is_cut_off() {
    for failure in [
        Failure::from(Faulty::Ping),
        anyhow::Error::from(Faulty::Ping).into(),
    ] {
        assert!(failure.downcast_ref::<io::Error>().is_none());
        let expected = "Ping: Pong: ".repeat(32) + "(further sources omitted)";
        assert_eq!(format!("{failure:#}"), expected);
    }
}

#[test]
fn panic_in_source_is_contained() {
    let failure = Failure::from(Faulty::Panics);
    assert!(failure.downcast_ref::<Faulty>().is_some());
    assert!(failure.downcast_ref::<io::Error>().is_none());
    assert_eq!(
        format!("{failure:#}"),
        "Panics: (formatting a source panicked)"
    );
}
