//! Streams a backup to the client.

use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, stream};
use greenroom_durable::backup::BackupError;
use greenroom_resilience::logging;
use tokio::io::{AsyncReadExt, DuplexStream, duplex};
use tokio::task::JoinHandle;

use super::error::ApiError;
use super::verify;
use crate::backup::{BackupInfo, ClusterBackupError, Store};
use crate::cluster::Cluster;

/// The response header of a backup that says what the backup lacks.
pub const BACKUP_WARNING_HEADER: &str = "greenroom-warning";

/// The size of the buffer between the backup and the connection.
const CHUNK_SIZE: usize = 256 << 10;

/// The output of a backup, and the task that writes it. The task fails once the output is dropped.
type Transfer = (
    DuplexStream,
    JoinHandle<Result<BackupInfo, ClusterBackupError>>,
);

pub(super) async fn replicated(State(cluster): State<Cluster>) -> Result<Response, ApiError> {
    let warning = cluster.backend().backup_warning();
    let mut response = respond(cluster, Store::Replicated).await?;
    if let Some(warning) = warning {
        let warning = HeaderValue::from_static(warning);
        response
            .headers_mut()
            .insert(BACKUP_WARNING_HEADER, warning);
    }

    Ok(response)
}

pub(super) async fn local(State(cluster): State<Cluster>) -> Result<Response, ApiError> {
    respond(cluster, Store::Local).await
}

async fn respond(cluster: Cluster, store: Store) -> Result<Response, ApiError> {
    let (writer, reader) = duplex(CHUNK_SIZE);
    let task = tokio::spawn(async move {
        let result = cluster.backup(store, writer).await;
        if matches!(
            result,
            Err(ClusterBackupError::Backup(BackupError::Journal(_)))
        ) {
            // If a table is damaged, this makes its replica repair it.
            verify::spawn(&cluster);
        }

        result
    });

    let mut chunks = Box::pin(stream::try_unfold((reader, task), next_chunk));

    // Most errors occur before the first byte, while they can still be the response.
    let first = match chunks.next().await {
        Some(Err(error @ ClusterBackupError::Refused(_))) => return Err(ApiError::refused(error)),
        Some(Err(error)) => return Err(ApiError::unavailable(error)),
        first => first,
    };

    let body = Body::from_stream(stream::iter(first).chain(chunks));
    Ok(([(CONTENT_TYPE, "application/octet-stream")], body).into_response())
}

async fn next_chunk(
    (mut reader, task): Transfer,
) -> Result<Option<(Bytes, Transfer)>, ClusterBackupError> {
    let mut chunk = BytesMut::with_capacity(CHUNK_SIZE);
    let read = reader.read_buf(&mut chunk).await.map_err(BackupError::Io)?;
    if read > 0 {
        return Ok(Some((chunk.freeze(), (reader, task))));
    }

    let result = task.await.map_err(|error| BackupError::Io(error.into()))?;
    if let Err(error) = result {
        // The client sees only that the response was aborted.
        logging::warn!(%error, "backup failed");
        return Err(error);
    }

    Ok(None)
}
