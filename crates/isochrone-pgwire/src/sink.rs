//! Rows and COPY data on their way into the output buffer, in the formats the client asked for.

use crate::face::Formats;
use isochrone_base::Bytes;
use isochrone_kv::BoxFuture;
use isochrone_types::binary::write_binary;
use isochrone_types::output::{OutputColumn, RowSink};
use isochrone_types::settings::Settings;
use isochrone_types::text::write_text;
use isochrone_types::{Datum, Error, SqlState};
use std::borrow::Cow;
use std::sync::Arc;
use tokio::io::AsyncWrite;

use crate::encode;
use crate::face::ScriptSink;
use crate::limits::{ROW_BYTES_MAX, STREAMED_BYTES_MIN};
use crate::output::Output;

/// A large value that the client gets as it lies in memory.
fn to_stream(datum: &Datum, binary: bool, settings: &Settings) -> Option<Bytes> {
    let large = |bytes: usize| bytes >= STREAMED_BYTES_MIN;
    let as_is = |text: &str| large(text.len()) && !settings.client_encoding.converts();
    let shared: Arc<[u8]> = match datum {
        Datum::Text(s) | Datum::Json(s) if as_is(s) => s.clone().into(),
        Datum::Jsonb(value) if !binary && as_is(value) => {
            return Some(Bytes::from_owner(Arc::<[u8]>::from(value.shared())).slice(..value.len()));
        }
        Datum::Bytes(b) if binary && large(b.len()) => b.clone(),
        _ => return None,
    };
    Some(Bytes::from_owner(shared))
}

/// The sink of one statement.
pub(crate) struct WireSink<'a, W> {
    out: &'a mut Output<W>,
    columns: Cow<'a, [OutputColumn]>,
    formats: &'a Formats,
    settings: &'a Settings,
    /// Has COPY TO STDOUT begun?
    pub copying: bool,
}

impl<'a, W: AsyncWrite + Unpin + Send> WireSink<'a, W> {
    /// A sink for rows of these columns; a script's statement begins with none.
    pub(crate) fn new(
        out: &'a mut Output<W>,
        columns: &'a [OutputColumn],
        formats: &'a Formats,
        settings: &'a Settings,
    ) -> WireSink<'a, W> {
        out.begin_statement();
        WireSink { out, columns: Cow::Borrowed(columns), formats, settings, copying: false }
    }

    /// Takes back the message that begins at `from` if its `n` bytes are too many.
    fn check_size(&mut self, from: usize, n: usize) -> Result<(), Error> {
        if n > ROW_BYTES_MAX {
            self.out.buf.truncate(from);
            let text =
                format!("a row of {n} bytes is too long to send: at most {ROW_BYTES_MAX} are possible");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        Ok(())
    }
}

impl<W: AsyncWrite + Unpin + Send> RowSink for WireSink<'_, W> {
    fn row(&mut self, row: &[Datum]) -> Result<(), Error> {
        if row.len() != self.columns.len() {
            let text = format!("a row of {} values for {} columns", row.len(), self.columns.len());
            return Err(Error::internal(text));
        }
        self.out.make_room(row.iter().map(Datum::memory_bytes).sum())?;
        let out = &mut self.out.buf;
        let from = out.len();
        let mut streamed = Vec::new();
        let n = (row.len() as u16).to_be_bytes();
        out.extend_from_slice(&[b'D', 0, 0, 0, 0, n[0], n[1]]);
        for (i, (datum, column)) in row.iter().zip(self.columns.iter()).enumerate() {
            if datum.is_null() {
                out.extend_from_slice(&(-1i32).to_be_bytes());
                continue;
            }
            if let Some(value) = to_stream(datum, self.formats.binary(i), self.settings) {
                out.extend_from_slice(&(value.len() as u32).to_be_bytes());
                streamed.push((out.len(), value));
                continue;
            }
            let at = out.len();
            out.extend_from_slice(&[0; 4]);
            let written = match self.formats.binary(i) {
                true => write_binary(datum, &column.described(), self.settings, out),
                false => write_text(datum, &column.ty, self.settings, out)
                    .and_then(|()| self.settings.client_encoding.encode_tail(out, at + 4)),
            };
            written.inspect_err(|_| out.truncate(from))?;
            let len = out.len() - at - 4;
            // A sum past the bound is refused below, whatever was patched in here.
            out[at..at + 4].copy_from_slice(&(len as u32).to_be_bytes());
        }
        let bytes = out.len() - from + streamed.iter().map(|(_, value)| value.len()).sum::<usize>();
        out[from + 1..from + 5].copy_from_slice(&((bytes - 1) as u32).to_be_bytes());
        self.check_size(from, bytes)?;
        if !streamed.is_empty() {
            self.out.stream(streamed);
        }
        Ok(())
    }

    fn copy_data(&mut self, data: &[u8]) -> Result<(), Error> {
        self.out.make_room(data.len())?;
        let from = self.out.buf.len();
        encode::copy_data(&mut self.out.buf, data);
        self.check_size(from, self.out.buf.len() - from)
    }

    fn copy_out(&mut self, columns: usize) -> Result<(), Error> {
        self.copying = true;
        encode::copy_response(&mut self.out.buf, b'H', columns, false);
        Ok(())
    }

    fn copy_out_binary(&mut self, columns: usize) -> Result<(), Error> {
        self.copying = true;
        encode::copy_response(&mut self.out.buf, b'H', columns, true);
        Ok(())
    }

    fn ready<'a>(&'a mut self) -> BoxFuture<'a, Result<(), Error>> {
        if !self.out.is_full() {
            return Box::pin(std::future::ready(Ok(())));
        }
        Box::pin(async {
            self.out.flush().await.map_err(|e| {
                Error::new(SqlState::CONNECTION_FAILURE, format!("could not send to client: {e}"))
            })
        })
    }

    fn is_about_to_send(&self) -> bool {
        self.out.is_full()
    }

    fn sent(&self) -> bool {
        self.out.statement_sent()
    }

    fn reset(&mut self) {
        debug_assert!(!self.out.statement_sent(), "rows that the client may have seen cannot be taken back");
        self.out.rewind_statement();
        self.copying = false;
    }
}

impl<W: AsyncWrite + Unpin + Send> ScriptSink for WireSink<'_, W> {
    fn binary_columns(&mut self, columns: &[OutputColumn]) -> Result<(), Error> {
        self.formats = &Formats::All(true);
        self.columns(columns)
    }

    fn columns(&mut self, columns: &[OutputColumn]) -> Result<(), Error> {
        self.columns = Cow::Owned(columns.to_vec());
        encode::row_description(&mut self.out.buf, columns, self.formats, self.settings.client_encoding);
        // A statement that is run again takes back its rows, and not what they look like.
        self.out.begin_statement();
        Ok(())
    }
}
