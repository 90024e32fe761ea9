//! The checks. Each runs over all three protocols.

use std::time::Duration;

use anyhow::{Context, Error, Result, ensure};
use futures::future::try_join_all;
use greenroom::System;
use greenroom::resilience::Pipeline;
use greenroom::resilience::pipeline::EventKind;
use tokio::net::TcpListener;
use tokio::sync::MutexGuard;
use tokio::time::{sleep, timeout};
use tokio::try_join;

use crate::client::{Call, Client, PROTOCOLS, Protocol, read_reply};
use crate::grpc::proto::Stock;
use crate::inventory::{Inventory, Scanner};
use crate::retry;
use crate::server::{self, MAX_BODY_BYTES, MAX_TIMEOUT, TIMEOUT_HEADER};

/// The checks share a server, so the last read also shows that no refused request had an effect.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_protocols_pass_the_checks() -> Result<()> {
    // Two systems, so that the last check can stop the actors while the server runs.
    let frontend = System::new("frontend");
    let backend = System::new("backend");
    let scanner = Scanner::default();
    let inventory = Inventory::start(&backend, &scanner).await?;

    let admission = server::admission(PROTOCOLS.len())?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let client = Client::new(listener.local_addr()?)?;
    server::spawn(&frontend, listener, server::routes(inventory, &admission));

    let checks = Checks {
        client,
        scanner,
        admission,
    };

    checks.writes_are_shared().await?;
    checks.repeated_field_reserves_once().await?;
    checks.domain_errors_have_codes().await?;
    checks.input_is_bounded().await?;
    checks.deadline_reaches_the_handler().await?;
    checks.expired_deadline_frees_the_actor().await?;
    checks.overload_is_refused().await?;

    backend.shutdown().await?;
    let codes = ["503", "Unavailable", "200 UNAVAILABLE"];
    let call = Call::Get("apple");
    checks
        .fails("actor stopped", call, MAX_TIMEOUT, codes)
        .await?;

    frontend.shutdown().await?;
    Ok(())
}

struct Checks {
    client: Client,
    scanner: Scanner,
    admission: Pipeline,
}

impl Checks {
    async fn writes_are_shared(&self) -> Result<()> {
        let mut expected = 100;
        for writer in PROTOCOLS {
            self.succeeds(writer, Call::Reserve("apple", 10), MAX_TIMEOUT)
                .await?;
            expected -= 10;

            for reader in PROTOCOLS {
                let stock = self
                    .succeeds(reader, Call::Get("apple"), MAX_TIMEOUT)
                    .await?;
                ensure!(
                    stock.available == expected,
                    "{reader:?} read {stock:?}, not {expected}"
                );
            }
        }

        Ok(())
    }

    async fn repeated_field_reserves_once(&self) -> Result<()> {
        let field = r#"reserve(sku: "plum", quantity: 1) { available time_left_ms: timeLeftMs }"#;
        let query = format!("mutation {{ stock: {field} stock: {field} other: {field} }}");
        let response = self.client.graphql_request(&query).send().await?;
        read_reply(response).await?.map_err(Error::msg)?;

        let get = Call::Get("plum");
        let stock = self.succeeds(Protocol::Rest, get, MAX_TIMEOUT).await?;
        ensure!(stock.available == 98, "two aliases left {stock:?}, not 98");
        Ok(())
    }

    async fn domain_errors_have_codes(&self) -> Result<()> {
        let call = Call::Reserve("pear", 0);
        let codes = ["400", "InvalidArgument", "200 BAD_USER_INPUT"];
        self.fails("quantity of 0", call, MAX_TIMEOUT, codes)
            .await?;

        let call = Call::Get("kiwi");
        let codes = ["404", "NotFound", "200 NOT_FOUND"];
        self.fails("unknown item", call, MAX_TIMEOUT, codes).await?;

        let call = Call::Reserve("pear", 101);
        let codes = ["409", "FailedPrecondition", "200 OUT_OF_STOCK"];
        self.fails("out of stock", call, MAX_TIMEOUT, codes).await
    }

    async fn input_is_bounded(&self) -> Result<()> {
        let client = &self.client;
        let get = Call::Get("pear");
        let query = |query: &str| client.graphql_request(query);
        let reserve = client.rest_request(Call::Reserve("pear", 1));
        let huge = "x".repeat(MAX_BODY_BYTES);

        let asks: String = (0..20)
            .map(|index| format!(r#"a{index}: stock(sku: "pear") {{ available }} "#))
            .collect();
        let wide = format!("{{ {asks} }}");

        let open = "ofType { ".repeat(15);
        let close = "}".repeat(15);
        let deep = format!(r#"{{ __type(name: "Stock") {{ {open} name {close} }} }}"#);

        let lists = format!("{{ stock(sku: {}) }}", "[".repeat(100));
        let spreads = format!(
            "{{ {} }} fragment f on Query {{ __typename }}",
            "...f ".repeat(20)
        );

        for (input, request, expected) in [
            ("unknown path", client.http.get(&client.url), "404"),
            (
                "timeout of 1s",
                client.rest_request(get).header(TIMEOUT_HEADER, "1s"),
                "400",
            ),
            (
                "timeout of 0",
                query("{ __typename }").header(TIMEOUT_HEADER, "0"),
                "400",
            ),
            ("large body", reserve.json(&huge), "413"),
            ("large query", query(&huge), "413"),
            ("20 asks", query(&wide), "200 Query is too complex."),
            ("deep query", query(&deep), "200 Query is nested too deep."),
            ("100 brackets", query(&lists), "400"),
            ("20 spreads", query(&spreads), "400"),
        ] {
            let reply = read_reply(request.send().await?).await.context(input)?;
            ensure!(
                reply == Err(expected.into()),
                "{input}: expected {expected}, got {reply:?}"
            );
        }

        let reply = client
            .call(Protocol::Grpc, Call::Get(&huge), MAX_TIMEOUT)
            .await?;
        ensure!(
            reply == Err("OutOfRange".into()),
            "large message: {reply:?}"
        );

        Ok(())
    }

    async fn deadline_reaches_the_handler(&self) -> Result<()> {
        for sent in [Duration::from_secs(3), Duration::from_secs(3_600)] {
            for protocol in PROTOCOLS {
                let stock = self.succeeds(protocol, Call::Get("pear"), sent).await?;
                let left = Duration::from_millis(stock.time_left_ms.into());
                let limit = sent.min(MAX_TIMEOUT);
                ensure!(
                    left <= limit,
                    "{protocol:?}: the handler had {left:?} of {limit:?}"
                );
            }
        }

        Ok(())
    }

    async fn expired_deadline_frees_the_actor(&self) -> Result<()> {
        // No recount can finish while the scanner is in use.
        let _scanner = self.scanner.lock().await;

        let codes = ["504", "DeadlineExceeded", "504 DEADLINE_EXCEEDED"];
        let timeout = Duration::from_millis(300);
        self.fails("deadline expired", Call::Recount("pear"), timeout, codes)
            .await?;
        self.succeeds(Protocol::Rest, Call::Get("pear"), MAX_TIMEOUT)
            .await?;

        Ok(())
    }

    /// Fills the server with one blocked recount per protocol, so the limit is reached only if the
    /// protocols share it.
    async fn overload_is_refused(&self) -> Result<()> {
        self.wait_for_requests(0).await?;
        let scanner = self.scanner.lock().await;
        let recount = |protocol| self.succeeds(protocol, Call::Recount("plum"), MAX_TIMEOUT);

        let overload = async {
            self.wait_for_requests(PROTOCOLS.len()).await?;
            let codes = [
                "503 Retry-After: 1",
                "ResourceExhausted",
                "503 Retry-After: 1",
            ];
            self.fails("overload", Call::Reserve("pear", 1), MAX_TIMEOUT, codes)
                .await?;

            self.clients_retry(scanner).await
        };

        try_join!(try_join_all(PROTOCOLS.map(recount)), overload)?;
        Ok(())
    }

    /// Ends the overload by releasing `scanner`, once each retrying client has been refused.
    async fn clients_retry(&self, scanner: MutexGuard<'_, ()>) -> Result<()> {
        let mut calls = Vec::new();
        let mut subscriptions = Vec::new();
        for protocol in PROTOCOLS {
            let pipeline = retry::pipeline()?;
            subscriptions.push(pipeline.subscribe());
            calls.push(async move { retry::get(&self.client, &pipeline, protocol, "pear").await });
        }

        let release = async {
            for mut events in subscriptions {
                let kind = events.recv().await.map(|event| event.kind);
                let is_retry = matches!(kind, Some(EventKind::Retried { .. }));
                ensure!(is_retry, "expected a retry, got {kind:?}");
            }

            drop(scanner);
            Ok(())
        };

        let (stocks, ()) = try_join!(try_join_all(calls), release)?;
        let is_unchanged = stocks.iter().all(|stock| stock.available == 100);
        ensure!(
            is_unchanged,
            "a refused reservation took effect: {stocks:?}"
        );

        Ok(())
    }

    async fn wait_for_requests(&self, count: usize) -> Result<()> {
        let in_use = || {
            let bulkhead = self.admission.snapshot().bulkhead?;
            Some(bulkhead.in_use)
        };
        let wait = async {
            while in_use() != Some(count) {
                sleep(Duration::from_millis(1)).await;
            }
        };

        timeout(MAX_TIMEOUT, wait)
            .await
            .with_context(|| format!("expected {count} requests, got {:?}", in_use()))
    }

    async fn succeeds(
        &self,
        protocol: Protocol,
        call: Call<'_>,
        timeout: Duration,
    ) -> Result<Stock> {
        let reply = self.client.call(protocol, call, timeout).await?;
        reply
            .map_err(Error::msg)
            .with_context(|| format!("{protocol:?} call failed"))
    }

    /// Checks that `call` fails with the given codes, in the order of `PROTOCOLS`.
    async fn fails(
        &self,
        condition: &str,
        call: Call<'_>,
        timeout: Duration,
        codes: [&str; 3],
    ) -> Result<()> {
        for (protocol, code) in PROTOCOLS.into_iter().zip(codes) {
            let reply = self.client.call(protocol, call, timeout).await?;
            ensure!(
                reply == Err(code.into()),
                "{condition}: {protocol:?} gave {reply:?}, not {code}"
            );
        }

        Ok(())
    }
}
