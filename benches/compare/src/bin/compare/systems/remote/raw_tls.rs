//! Baseline for the remote scenarios: raw frames over tokio and rustls, without actors,
//! serialization or flow control.

use ::greenroom::remote::IssuedCertificate;
use tokio::io::{
    AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, BufWriter,
};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;

use super::{BODY_SIZE, CONCURRENT_ASKS, LatencyRecorder, ServerProcess, Total, timed};
use greenroom_benches::{clock, tls};

use crate::measurement::{BoxError, RoundResult};
use crate::scenario::Load;
use crate::scenario::Scenario;
use crate::systems::{Capacity, SystemKind, SystemUnderTest, always_available, block_on_tokio};
use crate::tally::Counter;

pub(crate) const SYSTEM: SystemUnderTest = SystemUnderTest {
    name: "raw_tls",
    kind: SystemKind::Remote,
    capacity: || Capacity::None,
    setup: "baseline; loops that read and write 24-byte frames over mutual TLS",
    memory_actors: 0,
    available: always_available,
    block_on: block_on_tokio,
    benchmarks: &[
        (Scenario::RemoteTell, |load| Box::pin(tell(load, 0))),
        (Scenario::RemoteTell1k, |load| {
            Box::pin(tell(load, BODY_SIZE))
        }),
        (Scenario::RemoteAsk, |load| Box::pin(ask(load, 1))),
        (Scenario::RemoteAsk64, |load| {
            Box::pin(ask(load, CONCURRENT_ASKS))
        }),
    ],
    single_task_only: &[],
    policies: &[],
};

/// A frame header: the value, the body length in bytes, and 1 if a reply is requested.
type Header = [u64; 3];

const HEADER_SIZE: usize = size_of::<Header>();

/// Large enough for several full TLS records.
const BUFFER_SIZE: usize = 64 << 10;

pub(super) async fn serve(issued: &IssuedCertificate) -> Result<(), BoxError> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    let (stream, _) = listener.accept().await?;
    stream.set_nodelay(true)?;

    let stream = tls::acceptor(issued)?.accept(stream).await?;
    let (reader, writer) = tokio::io::split(stream);
    let mut reader = BufReader::with_capacity(BUFFER_SIZE, reader);

    let mut writer = BufWriter::with_capacity(BUFFER_SIZE, writer);
    let mut counter = Counter::default();
    let mut body = Vec::new();
    loop {
        // Flush pending replies before waiting for more input.
        if reader.buffer().len() < HEADER_SIZE {
            writer.flush().await?;
            if reader.fill_buf().await?.is_empty() {
                return Ok(());
            }
        }

        let value = reader.read_u64().await?;
        body.resize(usize::try_from(reader.read_u64().await?)?, 0);
        let wants_reply = reader.read_u64().await? == 1;
        reader.read_exact(&mut body).await?;

        if value != u64::MAX {
            counter.add(value);
        }

        if wants_reply {
            writer.write_u64(counter.messages).await?;
            writer.write_u64(counter.sum).await?;
        }
    }
}

async fn connect(
    server: &ServerProcess,
) -> Result<BufWriter<BufReader<TlsStream<TcpStream>>>, BoxError> {
    let stream = TcpStream::connect(&server.address).await?;
    stream.set_nodelay(true)?;
    let connector = tls::connector(&server.client_cert)?;
    let stream = connector.connect(ServerName::try_from("server")?, stream);
    Ok(BufWriter::with_capacity(
        BUFFER_SIZE,
        BufReader::with_capacity(BUFFER_SIZE, stream.await?),
    ))
}

async fn write_header(
    stream: &mut BufWriter<BufReader<TlsStream<TcpStream>>>,
    header: Header,
) -> Result<(), BoxError> {
    for number in header {
        stream.write_u64(number).await?;
    }
    Ok(())
}

async fn read_total(
    stream: &mut BufWriter<BufReader<TlsStream<TcpStream>>>,
) -> Result<Total, BoxError> {
    Ok((stream.read_u64().await?, stream.read_u64().await?))
}

async fn tell(load: Load, bytes: usize) -> RoundResult {
    let server = ServerProcess::spawn("raw_tls")?;
    let mut stream = connect(&server).await?;
    timed(load, async {
        let body = vec![0; bytes];
        for value in load.values() {
            write_header(&mut stream, [value, bytes as u64, 0]).await?;
            stream.write_all(&body).await?;
        }

        write_header(&mut stream, [u64::MAX, 0, 1]).await?;
        stream.flush().await?;
        read_total(&mut stream).await
    })
    .await
}

/// Sends requests in batches of `concurrency`, reading all replies before the next batch.
async fn ask(load: Load, concurrency: u64) -> RoundResult {
    let server = ServerProcess::spawn("raw_tls")?;
    let mut stream = connect(&server).await?;
    let latencies = LatencyRecorder::new()?;
    let result = timed(load, async {
        let mut last = (0, 0);
        for first in load.values().step_by(usize::try_from(concurrency)?) {
            let batch = first..load.count().min(first + concurrency);
            let sent_at = clock::now();

            for value in batch.clone() {
                write_header(&mut stream, [value, 0, 1]).await?;
            }

            stream.flush().await?;
            for _ in batch {
                last = read_total(&mut stream).await?;
                latencies.record(sent_at.elapsed())?;
            }
        }

        Ok(last)
    });

    latencies.attach_percentiles(result.await)
}
