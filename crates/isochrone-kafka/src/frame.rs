//! Reads and writes frames, within bounds of size, memory and time.

use std::time::Duration;

use bytes::Bytes;
use isochrone_base::memory::Account;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use crate::api::{DECODED_TIMES, REQUEST_BYTES_MAX};
use crate::call::Fatal;
use crate::produce::PRODUCE_BYTES_MAX;
use crate::service::Service;

/// Longest request before a login.
const LOGIN_BYTES_MAX: usize = 8 << 10;
/// How long a frame may take once it has begun, in either direction.
const FRAME_WAIT_MAX: Duration = Duration::from_secs(60);
/// So often, and so far apart, a request asks for memory.
const MEMORY_TRIES: (u32, Duration) = (250, Duration::from_millis(20));

/// A request without its length, and the account that holds it.
pub(crate) type Frame = (Bytes, Account);

pub(crate) fn io_error(error: impl std::fmt::Display) -> Fatal {
    error.to_string()
}

impl Service {
    /// `is_known`: the client has logged in. `None`: the client has gone.
    pub(crate) async fn read_frame(
        &self,
        reader: &mut (impl AsyncBufRead + Unpin),
        is_known: bool,
    ) -> Result<Option<Frame>, Fatal> {
        if !reader.fill_buf().await.is_ok_and(|bytes| !bytes.is_empty()) {
            return Ok(None);
        }
        let read = async {
            let (length, mut key) = (reader.read_u32().await.map_err(io_error)? as usize, [0; 2]);
            let rest = length.checked_sub(key.len()).ok_or("a request is too short")?;
            reader.read_exact(&mut key).await.map_err(io_error)?;
            let (length_max, times) = match key {
                _ if !is_known => (LOGIN_BYTES_MAX, DECODED_TIMES),
                // Its batches are copied on their way to the log.
                [0, 0] => (PRODUCE_BYTES_MAX, 3),
                _ => (REQUEST_BYTES_MAX, DECODED_TIMES),
            };
            if length > length_max {
                return Err(format!("a request of {length} bytes is larger than {length_max}"));
            }
            let (mut memory, mut tries) = (self.db.env().memory.account(), 1);
            while let Err(error) = memory.grow(length * times) {
                if tries == MEMORY_TRIES.0 {
                    return Err(format!("out of memory: {error}"));
                }
                tries += 1;
                self.db.timer().sleep(MEMORY_TRIES.1).await;
            }
            let (mut frame, mut body) = (Vec::with_capacity(length), reader.take(rest as u64));
            frame.extend(key);
            while frame.len() < length {
                if body.read_buf(&mut frame).await.map_err(io_error)? == 0 {
                    return Ok(None);
                }
            }
            Ok(Some((frame.into(), memory)))
        };
        timeout(FRAME_WAIT_MAX, read).await.map_err(|_| "a request took too long to arrive")?
    }
}

pub(crate) async fn send(writer: &mut (impl AsyncWrite + Unpin), frame: &[u8]) -> Result<(), Fatal> {
    let write = async { writer.write_all(frame).await.and(writer.flush().await) };
    timeout(FRAME_WAIT_MAX, write)
        .await
        .map_err(|_| "the client does not read its answers")?
        .map_err(io_error)
}
