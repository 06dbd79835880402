//! FunctionCall, by which libpq and other drivers reach large objects. It runs as a statement of one value.

use isochrone_kv::BoxFuture;
use isochrone_types::binary::write_binary;
use isochrone_types::output::RowSink;
use isochrone_types::text::write_text;
use isochrone_types::{Datum, Error, Type};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::backend::Session;
use crate::connection::{Connection, Link, MessageError, stays};
use crate::extended::parameters;
use crate::input::Frame;
use crate::{encode, frontend};

/// Keeps the value.
struct Value(Datum);

impl RowSink for Value {
    fn row(&mut self, row: &[Datum]) -> Result<(), Error> {
        self.0 = row.first().cloned().unwrap_or_default();
        Ok(())
    }
    fn copy_data(&mut self, _: &[u8]) -> Result<(), Error> {
        self.copy_out(0)
    }
    fn copy_out(&mut self, _: usize) -> Result<(), Error> {
        Err(Error::internal("a function call began a COPY"))
    }
    fn ready(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(std::future::ready(Ok(())))
    }
    fn sent(&self) -> bool {
        false
    }
    fn reset(&mut self) {}
}

impl<W: AsyncWrite + Unpin + Send, S: Session> Connection<W, S> {
    /// Answers with FunctionCallResponse.
    pub(crate) async fn function_call<R: AsyncRead + Unpin + Send>(
        &mut self,
        link: &mut Link<R>,
        frame: Frame,
    ) -> Result<(), MessageError> {
        let (oid, call) = frontend::function_call(link.input.body(frame))?;
        let (session, is_binary) = (&mut self.session, frontend::format_code(call.result_formats, 0)?);
        let mut memory = session.account();
        memory.set(call.parameters.len()).map_err(Error::from)?;
        let statement = self.out.drive(stays, async |_| session.function(oid).await).await??;
        let arguments = parameters(&call, S::parameter_types(&statement), session.settings())?;
        let mut portal = self.out.drive(stays, async |_| session.bind(&statement, arguments).await).await??;
        let mut value = Value(Datum::Null);
        self.out
            .drive(|cx| link.poll_gone(cx), async |_| session.execute(&mut portal, 0, true, &mut value).await)
            .await??;
        self.notices();
        let ty = S::columns(&statement).and_then(<[_]>::first).map_or(Type::Text, |column| column.ty);
        let (Value(value), mut bytes, settings) = (value, Vec::new(), self.session.settings());
        if is_binary && !value.is_null() {
            write_binary(&value, &ty, settings, &mut bytes)?;
        } else if !value.is_null() {
            write_text(&value, &ty, settings, &mut bytes)?;
            settings.client_encoding.encode_tail(&mut bytes, 0)?;
        }
        self.out.make_room(bytes.len())?;
        encode::message(&mut self.out.buf, b'V', |out| {
            out.extend((if value.is_null() { -1 } else { bytes.len() as i32 }).to_be_bytes());
            out.extend(bytes);
        });
        Ok(())
    }
}
