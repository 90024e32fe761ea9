//! [`Replay`]: a bounded buffer from which several attempts read one request body.
//!
//! # Design
//!
//! Each attempt reads at its own pace, in a task of the transport. The one that is furthest ahead
//! polls the caller's stream and appends to the buffer. When the buffer exceeds its limit, the call
//! is *committed* to that attempt (gRFC A6): the others end, and data is dropped once it is read.
//!
//! The caller's stream has its own lock, because it may poll or drop the call's response stream,
//! which needs the lock of the buffer.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker, ready};

use bytes::Bytes;
use http_body::Frame;
use parking_lot::{Mutex, MutexGuard};
use tonic::Status;
use tonic::body::Body;

/// A request body that can be read more than once.
#[derive(Clone)]
pub(super) struct Replay {
    source: Arc<Mutex<Body>>,
    buffer: Arc<SharedBuffer>,
}

/// The request data that the attempts of one call share. It is also the waker of the caller's
/// request stream, and wakes every reader, because the reader that polled the stream last may be
/// gone when data arrives.
struct SharedBuffer(Mutex<Buffer>);

impl SharedBuffer {
    fn lock(&self) -> MutexGuard<'_, Buffer> {
        self.0.lock()
    }
}

#[derive(Default)]
struct Buffer {
    chunks: VecDeque<Bytes>,
    /// The total number of bytes read from the caller's request stream. Once it exceeds
    /// `max_bytes`, only the attempt that is furthest ahead continues.
    total_bytes: usize,
    max_bytes: usize,
    /// How the caller's request stream ended, or `None` if it is still open.
    end: Option<Result<(), Status>>,
    /// The attempt chosen to finish the call: the first to receive response headers without a
    /// status, or to read past `max_bytes`. All other attempts then fail, and no new ones start.
    committed: Option<u32>,
    /// The read positions in the replay buffer of the attempts in flight.
    cursors: Vec<Cursor>,
}

struct Cursor {
    attempt: u32,
    /// The index of the next chunk to read.
    next: usize,
    waker: Option<Waker>,
}

/// One attempt's access to the buffered request body. Dropping it fails the attempt's request body,
/// which the transport may otherwise keep reading.
pub(super) struct Reader {
    replay: Replay,
    attempt: u32,
}

/// The request body of one attempt.
struct ReplayBody {
    replay: Replay,
    attempt: u32,
}

impl Replay {
    pub(super) fn new(source: Body, max_bytes: usize) -> Self {
        let buffer = Buffer {
            max_bytes,
            ..Buffer::default()
        };
        Self {
            source: Arc::new(Mutex::new(source)),
            buffer: Arc::new(SharedBuffer(Mutex::new(buffer))),
        }
    }

    /// Returns a reader that starts at the first byte. `attempt` must be unique within the call.
    pub(super) fn reader(&self, attempt: u32) -> Reader {
        self.buffer.lock().cursors.push(Cursor {
            attempt,
            next: 0,
            waker: None,
        });

        Reader {
            replay: self.clone(),
            attempt,
        }
    }

    /// Returns the number of attempts in flight.
    pub(super) fn readers(&self) -> usize {
        self.buffer.lock().cursors.len()
    }

    /// Returns whether a new attempt could send the whole request.
    pub(super) fn can_replay(&self) -> bool {
        let buffer = self.buffer.lock();
        buffer.committed.is_none() && !matches!(buffer.end, Some(Err(_)))
    }

    /// Returns the error of the caller's stream, such as an oversized message or a cancellation.
    pub(super) fn source_error(&self) -> Option<Status> {
        self.buffer.lock().end.clone()?.err()
    }
}

impl Reader {
    pub(super) fn body(&self) -> Body {
        Body::new(ReplayBody {
            replay: self.replay.clone(),
            attempt: self.attempt,
        })
    }

    /// Chooses this attempt to finish the call, which rules out all other attempts. Returns `false`
    /// if another one was already chosen.
    pub(super) fn commit(&self) -> bool {
        let mut buffer = self.replay.buffer.lock();
        let committed = *buffer.committed.get_or_insert(self.attempt);
        buffer.discard_read_chunks();
        committed == self.attempt
    }

    /// Returns whether this attempt was chosen to finish the call and others are still in flight.
    pub(super) fn supersedes_others(&self) -> bool {
        let buffer = self.replay.buffer.lock();
        buffer.committed == Some(self.attempt)
            && buffer
                .cursors
                .iter()
                .any(|cursor| cursor.attempt != self.attempt)
    }

    /// Returns whether another attempt was chosen to finish the call.
    pub(super) fn is_superseded(&self) -> bool {
        self.replay.buffer.lock().is_superseded(self.attempt)
    }

    /// Makes further reads of this attempt's request body fail. Otherwise, the transport could keep
    /// reading for an ended attempt until the buffer limit is exceeded, which prevents retries.
    pub(super) fn close(&self) {
        let mut buffer = self.replay.buffer.lock();
        let is_own = |cursor: &mut Cursor| cursor.attempt == self.attempt;
        let cursor = buffer.cursors.extract_if(.., is_own).next();
        drop(buffer);

        if let Some(waker) = cursor.and_then(|cursor| cursor.waker) {
            waker.wake();
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.close();
    }
}

impl Buffer {
    fn is_superseded(&self, attempt: u32) -> bool {
        self.committed.is_some_and(|committed| committed != attempt)
    }

    /// Returns the next buffered chunk for `attempt`, or `Pending` if the caller's request stream
    /// must be polled for more. Fails if `attempt` was closed or another was chosen to finish the
    /// call. Reading the newest chunk while the buffer limit is exceeded chooses `attempt`.
    fn poll_read(&mut self, attempt: u32, waker: &Waker) -> Poll<Option<Result<Bytes, Status>>> {
        let is_superseded = self.is_superseded(attempt);
        let cursor = self
            .cursors
            .iter_mut()
            .find(|cursor| cursor.attempt == attempt);
        let Some(cursor) = cursor.filter(|_| !is_superseded) else {
            // Ending the body normally would make a truncated request look complete. hyper takes
            // the code of its RST_STREAM frame from the source.
            let mut status = Status::cancelled("attempt was canceled");
            status.set_source(Arc::new(h2::Error::from(h2::Reason::CANCEL)));
            return Poll::Ready(Some(Err(status)));
        };

        let Some(chunk) = self.chunks.get(cursor.next).cloned() else {
            cursor.waker = Some(waker.clone());
            return match &self.end {
                Some(Ok(())) => Poll::Ready(None),
                Some(Err(status)) => Poll::Ready(Some(Err(status.clone()))),
                None => Poll::Pending,
            };
        };

        cursor.next += 1;
        if cursor.next == self.chunks.len() && self.total_bytes > self.max_bytes {
            self.committed = Some(attempt);
        }

        self.discard_read_chunks();
        Poll::Ready(Some(Ok(chunk)))
    }

    /// If an attempt was chosen to finish the call, drops the chunks that it has read.
    fn discard_read_chunks(&mut self) {
        let is_committed = |cursor: &&mut Cursor| Some(cursor.attempt) == self.committed;
        if let Some(cursor) = self.cursors.iter_mut().find(is_committed) {
            self.chunks.drain(..cursor.next);
            cursor.next = 0;
        }
    }

    fn push(&mut self, frame: Option<Result<Frame<Bytes>, Status>>) {
        match frame.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(chunk))) => {
                self.total_bytes = self.total_bytes.saturating_add(chunk.len());
                self.chunks.push_back(chunk);
            }
            // gRPC requests have no trailers.
            Some(Ok(Err(_))) | None => self.end = Some(Ok(())),
            Some(Err(status)) => self.end = Some(Err(status)),
        }
    }
}

impl Wake for SharedBuffer {
    fn wake(self: Arc<Self>) {
        let mut buffer = self.lock();
        let wakers: Vec<_> = buffer
            .cursors
            .iter_mut()
            .filter_map(|cursor| cursor.waker.take())
            .collect();
        drop(buffer);

        for waker in wakers {
            waker.wake();
        }
    }
}

impl http_body::Body for ReplayBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Replay { source, buffer } = &self.replay;
        let mut source = source.lock();
        loop {
            let read = buffer.lock().poll_read(self.attempt, cx.waker());
            if let Poll::Ready(chunk) = read {
                return Poll::Ready(chunk.map(|chunk| chunk.map(Frame::data)));
            }

            let wake_all = Waker::from(Arc::clone(buffer));
            let mut source_cx = Context::from_waker(&wake_all);
            let frame = ready!(Pin::new(&mut *source).poll_frame(&mut source_cx));
            buffer.lock().push(frame);
        }
    }
}
