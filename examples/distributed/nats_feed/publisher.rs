//! A projection that publishes the feed of an entity type to a JetStream stream.
//!
//! Each item is a JSON message with the subject `SOURCE.TYPE.KEY` and the ID
//! `SOURCE.TYPE.KEY.NUMBER`. The next item of a shard waits until the stream has stored it, so the
//! messages of an entity are in order.
//!
//! The server drops a repeated ID only within the duplicate window. So a receiver must also ignore
//! a number that is not above the last one of its key, and store that number with its effect.
//!
//! The *source* names the store of the entities, and is also the name of the stream. Choose another
//! one if the store is emptied or restored from a backup, because its numbers then repeat, and the
//! server and the receivers would take new events for duplicates.

use std::time::Duration;

use async_nats::jetstream::Context;
use async_nats::jetstream::message::PublishMessage;
use async_nats::jetstream::stream::{Config, DiscardPolicy, RetentionPolicy, Stream};
use greenroom::durable::{Change, DurableEntity, FeedItem, Projection};
use greenroom::{ActorResult, Failure};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;

/// The deadline of a publish. A stream can stop answering while the connection stays up.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the server remembers an ID, in memory. It should outlast a failover or a restart.
const DUPLICATE_WINDOW: Duration = Duration::from_mins(10);

/// A key can contain dots, wildcards, spaces and line breaks, which are special in a subject or a
/// header. Escaped, the longest key has 3 KiB, which fits the server's default line limit of 4 KiB.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

/// Creates the stream of `source`, unless it exists. Call it before the projection starts.
pub(crate) async fn create_stream(jetstream: &Context, source: &str) -> Result<Stream, Failure> {
    let config = Config {
        name: source.to_owned(),
        subjects: vec![format!("{source}.>")],
        // With interest retention, a message without a consumer is acknowledged and discarded.
        retention: RetentionPolicy::Limits,
        // If an operator limits its size, a full stream holds up the projection and loses nothing.
        discard: DiscardPolicy::New,
        duplicate_window: DUPLICATE_WINDOW,
        ..Config::default()
    };

    let stream = jetstream.get_or_create_stream(config).await?;
    if stream.cached_info().config.retention != RetentionPolicy::Limits {
        let text = format!("the stream {source:?} exists, but does not have limits retention");
        return Err(Failure::message(text));
    }

    Ok(stream)
}

/// Returns the projection that publishes the items of `E` to the stream of `source`. Its status and
/// metrics follow the acknowledgments, so use them for health checks instead of the connection.
pub(crate) fn projection<E: DurableEntity>(jetstream: &Context, source: &str) -> Projection<E> {
    let prefix = format!("{source}.{}", utf8_percent_encode(E::NAME, ESCAPED));
    let jetstream = jetstream.clone();
    let handler = move |item: FeedItem<E>| publish(jetstream, prefix, item);
    Projection::at_least_once("nats", handler).attempt_timeout(PUBLISH_TIMEOUT)
}

/// Publishes `item`. After any error, the projection retries it with the same ID. That includes a
/// timeout and error 10158 (an earlier attempt is still in progress), whose outcomes are unknown.
async fn publish<E: DurableEntity>(
    jetstream: Context,
    prefix: String,
    item: FeedItem<E>,
) -> ActorResult {
    let key = item.key.to_string();
    let number = item.number;
    let subject = format!("{prefix}.{}", utf8_percent_encode(&key, ESCAPED));

    let payload = match item.change {
        Change::Event(event) => {
            let event = serde_json::to_value(event)?;
            json!({ "key": key, "number": number, "event": event })
        }
        Change::State(_) => return Err("this publisher needs entities with events".into()),
        Change::Deleted => json!({ "key": key, "number": number, "deleted": true }),
    };

    // The server compares IDs across all subjects of the stream.
    let message = PublishMessage::build()
        .message_id(format!("{subject}.{number}"))
        .payload(payload.to_string().into());
    let in_flight = jetstream.send_publish(subject, message).await?;
    let acknowledgment = in_flight.await?;

    // A replicated stream can report a duplicate of a message that it has not stored.
    if acknowledgment.sequence == 0 {
        let text = "the stream knows the ID of the message, but has not confirmed storing it";
        return Err(Failure::message(text));
    }

    Ok(())
}
