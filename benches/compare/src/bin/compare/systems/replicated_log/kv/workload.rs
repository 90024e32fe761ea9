//! The workload of the `kv_*` scenarios, with its timing and verification.

use std::time::Duration;

use futures::future::try_join_all;
use greenroom_benches::clock;

use crate::measurement::{BoxError, Measurement, RoundResult};
use crate::scenario::Load;

/// The number of clients. Each has one request in flight.
pub(in crate::systems) const CLIENTS: u64 = 64;

/// The number of keys that each client cycles through.
const KEYS_PER_CLIENT: u64 = 100;

/// The size of each value, in bytes.
const VALUE_SIZE: usize = 256;

/// The request that a scenario times.
#[derive(Clone, Copy)]
pub(in crate::systems) enum Operation {
    Put,
    Get,
}

/// A client of a key-value store.
pub(super) trait KvClient: Send + 'static {
    /// Writes `value` durably, and returns the revision of the store after the write.
    fn put(
        &mut self,
        key: String,
        value: Vec<u8>,
    ) -> impl Future<Output = Result<u64, BoxError>> + Send;

    /// Reads `key` linearizably, and returns its value and the revision of its last write.
    fn get(
        &mut self,
        key: String,
    ) -> impl Future<Output = Result<Option<(Vec<u8>, u64)>, BoxError>> + Send;
}

/// A client that checks each response against its own earlier writes.
struct CheckedClient<C> {
    client: C,
    id: u64,
    /// The number of requests in the timed phase.
    requests: u64,
    puts: u64,
    /// For each key, the number of the put that last wrote it, and the revision of that put.
    written: Vec<(u64, u64)>,
    last_revision: u64,
    latencies: Vec<Duration>,
}

impl<C: KvClient> CheckedClient<C> {
    fn value(&self, put: u64) -> Vec<u8> {
        (put * CLIENTS + self.id)
            .to_le_bytes()
            .repeat(VALUE_SIZE / size_of::<u64>())
    }

    async fn request(&mut self, operation: Operation, slot: usize) -> Result<(), BoxError> {
        let key = || format!("key/{:02}/{slot:03}", self.id);
        match operation {
            Operation::Put => {
                self.puts += 1;
                let value = self.value(self.puts);
                let revision = self.client.put(key(), value).await?;
                if revision <= self.last_revision {
                    return Err(format!("the put of {} did not raise the revision", key()).into());
                }

                self.last_revision = revision;
                self.written[slot] = (self.puts, revision);
            }
            Operation::Get => {
                let (put, revision) = self.written[slot];
                if self.client.get(key()).await? != Some((self.value(put), revision)) {
                    return Err(format!("the get of {} missed the last put", key()).into());
                }
            }
        }

        Ok(())
    }

    /// Makes `count` requests, one at a time, and keeps their latencies.
    async fn run(mut self, operation: Operation, count: u64) -> Result<Self, BoxError> {
        self.latencies.clear();
        for slot in (0..self.written.len())
            .cycle()
            .take(usize::try_from(count)?)
        {
            let sent_at = clock::now();
            self.request(operation, slot).await?;
            self.latencies.push(sent_at.elapsed());
        }

        Ok(self)
    }
}

/// Runs all `clients` concurrently, each for `count` requests.
async fn run_phase<C: KvClient>(
    clients: Vec<CheckedClient<C>>,
    operation: Operation,
    count: fn(&CheckedClient<C>) -> u64,
) -> Result<Vec<CheckedClient<C>>, BoxError> {
    let tasks = clients.into_iter().map(|client| {
        let count = count(&client);
        let task = tokio::spawn(client.run(operation, count));
        async { task.await? }
    });
    try_join_all(tasks).await
}

/// Writes every key, times `load` requests of `operation`, and reads every key back.
pub(super) async fn run<C: KvClient>(
    load: Load,
    operation: Operation,
    clients: Vec<C>,
) -> RoundResult {
    let clients = clients.into_iter().zip(load.split(CLIENTS)).zip(0..);
    let clients = clients.map(|((client, range), id)| {
        let requests = range.end - range.start;
        CheckedClient {
            client,
            id,
            requests,
            puts: 0,
            written: vec![(0, 0); requests.min(KEYS_PER_CLIENT) as usize],
            last_revision: 0,
            latencies: Vec::with_capacity(requests as usize),
        }
    });

    let each_key = |client: &CheckedClient<C>| client.written.len() as u64;
    let clients = run_phase(clients.collect(), Operation::Put, each_key).await?;
    let started = clock::now();
    let clients = run_phase(clients, operation, |client| client.requests).await?;
    let elapsed = started.elapsed();
    let latencies = clients.iter().flat_map(|client| &client.latencies);
    let mut latencies: Vec<Duration> = latencies.copied().collect();
    run_phase(clients, Operation::Get, each_key).await?;
    latencies.sort_unstable();

    let percentiles =
        [500, 990, 999].map(|rank| latencies[latencies.len() * rank / 1_000].as_nanos() as f64);
    Ok(Measurement::time(elapsed, latencies.len() as u64).with_percentiles(percentiles))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// A store that acknowledges every put, but keeps only the first `capacity` ones.
    #[derive(Clone, Default)]
    struct LossyStore {
        capacity: u64,
        revision: u64,
        entries: BTreeMap<String, (Vec<u8>, u64)>,
    }

    impl KvClient for LossyStore {
        async fn put(&mut self, key: String, value: Vec<u8>) -> Result<u64, BoxError> {
            self.revision += 1;
            if self.revision <= self.capacity {
                self.entries.insert(key, (value, self.revision));
            }
            Ok(self.revision)
        }

        async fn get(&mut self, key: String) -> Result<Option<(Vec<u8>, u64)>, BoxError> {
            Ok(self.entries.get(&key).cloned())
        }
    }

    #[test]
    fn round_fails_if_the_store_loses_a_put() {
        let round = |capacity| {
            let store = LossyStore {
                capacity,
                ..LossyStore::default()
            };
            let load = Load::new(2 * CLIENTS).unwrap();
            let round = run(load, Operation::Put, vec![store; CLIENTS as usize]);
            crate::systems::block_on_tokio(Box::pin(round))
        };
        assert_eq!(round(4).unwrap().count(), 2 * CLIENTS);

        let error = round(3).unwrap_err().to_string();
        assert!(error.contains("missed the last put"), "{error}");
    }
}
