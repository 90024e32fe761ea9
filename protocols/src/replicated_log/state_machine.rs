//! [`StateMachine`]: the application state that a log replicates.

use std::io;
use std::path::Path;

use bytes::Bytes;
use greenroom::codec::{self, CodecError, Stored};
use greenroom::panic::catch_panic;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::ProposeError;
use super::snapshot::file::SnapshotFile;
use super::snapshot::format::{SnapshotReader, SnapshotWriter};
use crate::statistics::Sample;

/// A replicated state machine: state, and the commands that change it. Every replica applies the
/// same commands in the same order, and so reaches the same state.
///
/// [`apply`](Self::apply) must be deterministic. It may depend only on the state and the command,
/// not on a clock, on randomness or on the iteration order of a hash map. Put timestamps and random
/// numbers into the command.
///
/// It also must not panic: every replica of a log would halt at the same command, until it is
/// restarted with a corrected `apply`. Report an invalid command in the response instead. A panic
/// while the state is written to or read from a snapshot stops the replica too. A PBFT group
/// (feature `pbft`) rejects such a command. See
/// `docs/cluster/logs.md#a-command-that-panics`.
///
/// The state is periodically serialized with serde as a snapshot, which replaces the commands
/// before it. A new log starts from [`Default::default`].
///
/// # Large states
///
/// The built-in Raft takes and restores snapshots on a blocking thread, so heartbeats and
/// replication continue. By default the snapshot is one record: commands and reads wait while it is
/// encoded, and memory peaks at three times the state, because each record is decoded again to
/// verify it. Implement [`write_snapshot`](Self::write_snapshot) and
/// [`read_snapshot`](Self::read_snapshot) to stream small records instead, and [`fork`](Self::fork)
/// so that commands need not wait:
///
/// ```
/// use std::collections::BTreeMap;
///
/// use bytes::Bytes;
/// use greenroom::codec::CodecError;
/// use greenroom::replicated_log::{SnapshotReader, SnapshotWriter, StateMachine};
///
/// #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
/// struct Images(BTreeMap<u64, Bytes>);
///
/// impl StateMachine for Images {
///     type Command = (u64, Bytes);
///     type Response = ();
///
///     fn apply(&mut self, (id, image): (u64, Bytes)) {
///         self.0.insert(id, image);
///     }
///
///     fn fork(&self) -> Option<Self> {
///         Some(self.clone()) // The clone shares the images.
///     }
///
///     fn write_snapshot(&self, writer: &mut SnapshotWriter<'_>) -> Result<(), CodecError> {
///         for (id, image) in &self.0 {
///             writer.write(Self::STATE_VERSION, &(*id, image.clone()))?;
///         }
///         Ok(())
///     }
///
///     fn read_snapshot(reader: &mut SnapshotReader<'_>) -> Result<Self, CodecError> {
///         let mut images = Self::default();
///         while !reader.is_at_end() {
///             images.apply(reader.read(Self::STATE_VERSION, |other| other.unsupported())?);
///         }
///         Ok(images)
///     }
/// }
/// ```
pub trait StateMachine: Default + Serialize + DeserializeOwned + Send + 'static {
    /// The type of the commands that change the state.
    type Command: Serialize + DeserializeOwned + Send + 'static;

    /// The result of a command, which is returned to its proposer.
    type Response: Serialize + DeserializeOwned + Send + 'static;

    /// The schema version of commands. Raise it for an [incompatible change](codec), and implement
    /// [`migrate`](Self::migrate). Default: 1.
    const VERSION: u32 = 1;

    /// The schema version of the state and of responses, which sessions cache in it. Default: 1.
    const STATE_VERSION: u32 = 1;

    /// Whether a backup has a snapshot of [`fork_for_backup`](Self::fork_for_backup) instead of the
    /// replica's entries and snapshots, which can hold what the state has deleted.
    #[doc(hidden)]
    const HAS_BACKUP_FORK: bool = false;

    /// Applies a committed `command` and returns its response.
    fn apply(&mut self, command: Self::Command) -> Self::Response;

    /// Raises each counter that issues fencing tokens, versions or IDs to at least `floor`. It must
    /// be deterministic. Default: does nothing.
    ///
    /// After a disaster recovery, every replica calls this between the last
    /// recovered command and the first new one. The lost commands may have issued numbers that
    /// clients and other systems remember. `floor` is higher than all of those, provided that the
    /// counter rose by less than 2^36 since the previous recovery. A state machine that wraps
    /// another one must forward this call.
    fn raise_tokens(&mut self, floor: u64) {
        let _ = floor;
    }

    /// Creates the state of a new log. A state that keeps data on disk can create its files in
    /// `scratch_directory`, which is [`std::env::temp_dir`] in an external log.
    /// Default: [`Default::default`].
    #[must_use]
    fn create(scratch_directory: &Path) -> Self {
        let _ = scratch_directory;
        Self::default()
    }

    /// Reports that a state that keeps data on disk has failed to access it. The replica calls this
    /// after each command, before it sends the response. A state machine that wraps another one
    /// must forward this call. Default: succeeds.
    ///
    /// # Errors
    ///
    /// An error stops the replica, which rebuilds the state from its journal at the next start.
    fn check(&self) -> io::Result<()> {
        Ok(())
    }

    /// Returns the files of a built-in state on disk, so that the replica can verify them.
    #[doc(hidden)]
    fn files(&self) -> Vec<SnapshotFile> {
        Vec::new()
    }

    /// Returns counters and gauges that describe the state, which the
    /// `Inspector` reports under the log's name. It must be
    /// cheap. A state machine that wraps another one must forward this call. Default: none.
    fn samples(&self) -> Vec<Sample> {
        Vec::new()
    }

    /// Returns a copy that later commands do not change, if one is cheap because it shares most of
    /// its data. The snapshot is then written from the copy, while the replica applies commands.
    /// Default: `None`.
    fn fork(&self) -> Option<Self> {
        None
    }

    /// Returns a fork whose snapshot has nothing that the state has deleted, and links no files.
    #[doc(hidden)]
    fn fork_for_backup(&self) -> Option<Self> {
        None
    }

    /// Writes the state as one or more records. It may block. Default: one record of the whole
    /// state. Changing the records requires a new [`STATE_VERSION`](Self::STATE_VERSION).
    ///
    /// # Errors
    ///
    /// The replica logs an error, keeps its log, and tries again when the next snapshot is due.
    fn write_snapshot(&self, writer: &mut SnapshotWriter<'_>) -> Result<(), CodecError> {
        writer.write(Self::STATE_VERSION, self)
    }

    /// Reads all records that [`write_snapshot`](Self::write_snapshot) wrote. It may block.
    /// Default: one record, which passes through [`migrate_state`](Self::migrate_state) if it has
    /// another version.
    ///
    /// # Errors
    ///
    /// After an error, the replica does not start, or halts.
    fn read_snapshot(reader: &mut SnapshotReader<'_>) -> Result<Self, CodecError> {
        reader.read(Self::STATE_VERSION, Self::migrate_state)
    }

    /// Converts a command of another [`VERSION`](Self::VERSION). It must be deterministic.
    ///
    /// # Errors
    ///
    /// Fails by default. A replica that cannot decode a committed command halts.
    fn migrate(command: Stored<'_>) -> Result<Self::Command, CodecError> {
        command.unsupported()
    }

    /// Converts a snapshot of another [`STATE_VERSION`](Self::STATE_VERSION).
    ///
    /// # Errors
    ///
    /// Fails by default. The replica then does not start, or halts.
    fn migrate_state(state: Stored<'_>) -> Result<Self, CodecError> {
        state.unsupported()
    }

    /// Converts a response of another [`STATE_VERSION`](Self::STATE_VERSION).
    ///
    /// # Errors
    ///
    /// By default, fails if the response does not decode as the current type.
    fn migrate_response(response: Stored<'_>) -> Result<Self::Response, CodecError> {
        response.decode()
    }
}

pub(crate) fn decode_command<A: StateMachine>(record: &[u8]) -> Result<A::Command, CodecError> {
    catch_codec_panic(|| codec::decode(record, A::VERSION, A::migrate))
}

/// Decodes and applies a committed command. After an error, `state` must not be used.
pub(super) fn apply_command<A: StateMachine>(
    state: &mut A,
    record: &[u8],
) -> Result<A::Response, CodecError> {
    let command = decode_command::<A>(record)?;
    catch_panic(|| state.apply(command)).map_err(|panic| {
        CodecError::new(format!(
            "the command {panic}; it is committed, so each replica halts here, also after a \
             restart; keep the data, change `apply` to handle this command without a panic, and \
             restart all nodes with that release"
        ))
    })
}

/// Runs `code`, which calls the application's serde implementations, and returns a panic as an
/// error.
pub(crate) fn catch_codec_panic<T>(
    code: impl FnOnce() -> Result<T, CodecError>,
) -> Result<T, CodecError> {
    catch_panic(code).unwrap_or_else(|panic| Err(CodecError::new(panic.to_string())))
}

/// Decodes all of `reader`, which has the snapshot taken at log index `index`.
pub(super) fn read_state<A: StateMachine>(
    reader: &mut SnapshotReader<'_>,
    index: u64,
) -> Result<A, CodecError> {
    let in_snapshot =
        |error: CodecError| error.in_record(format_args!("snapshot at entry {index}"));

    let state = A::read_snapshot(reader).map_err(in_snapshot)?;
    if !reader.is_at_end() {
        let error = CodecError::new("the snapshot has more records than the state reads");
        return Err(in_snapshot(error));
    }

    Ok(state)
}

/// Encodes a snapshot of `state` into one buffer, whose bytes do not depend on the iteration order
/// of maps and sets. The caller must check that they decode.
#[cfg(feature = "pbft")]
pub(crate) fn encode_canonical_state<A: StateMachine>(state: &A) -> Result<Vec<u8>, CodecError> {
    let mut snapshot = Vec::new();
    let mut sink = |block| {
        snapshot.extend(block);
        Ok(())
    };
    let mut writer = SnapshotWriter::new(&mut sink);
    writer.is_canonical = true;
    state.write_snapshot(&mut writer)?;
    writer.flush()?;

    Ok(snapshot)
}

/// Decodes the `snapshot` taken at log index `index`.
#[cfg(feature = "pbft")]
pub(crate) fn decode_state<A: StateMachine>(
    mut snapshot: &[u8],
    index: u64,
) -> Result<A, CodecError> {
    let length = snapshot.len() as u64;
    let directory = std::env::temp_dir();
    let mut reader = SnapshotReader::new(&mut snapshot, length, &directory);
    read_state(&mut reader, index)
}

pub(super) fn encode_response<A: StateMachine>(
    response: &A::Response,
) -> Result<Bytes, ProposeError> {
    catch_codec_panic(|| codec::encode_unverified(A::STATE_VERSION, response))
        .map(Bytes::from)
        .map_err(ProposeError::ResponseUnavailable)
}

pub(super) fn decode_response<A: StateMachine>(record: &[u8]) -> Result<A::Response, ProposeError> {
    catch_codec_panic(|| codec::decode(record, A::STATE_VERSION, A::migrate_response))
        .map_err(ProposeError::ResponseUnavailable)
}
