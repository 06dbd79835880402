//! The responses of one call, and its status.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::stream::BoxStream;
use hyper::body::{Body, Frame, SizeHint};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};
use isochrone_base::Bytes;
use isochrone_base::memory::{Account, Budget};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::json;

use super::{Format, PREFIX_BYTES};
use crate::error::{Code, Error, Result};
use crate::messages::Message;

/// A smaller response does not count against the budget: its call has paid for it.
const COUNTED_BYTES_MIN: usize = 2 << 10;
/// What `grpc-message` has in percent encoding.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// A response that counts against the budget until the last of it is sent.
struct Counted {
    bytes: Vec<u8>,
    _memory: Account,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Some messages as one part of a body. In JSON, those of a stream are each wrapped, on a line of their own.
pub(crate) fn encode<M: Message>(
    format: Format,
    is_stream: bool,
    messages: &[M],
    budget: &Arc<Budget>,
) -> Result<Bytes> {
    let bytes: usize = messages.iter().map(|message| PREFIX_BYTES + message.encoded_len()).sum();
    let mut memory = budget.account();
    if bytes >= COUNTED_BYTES_MIN {
        memory.grow(if format == Format::Json { 2 * bytes } else { bytes })?;
    }
    let mut out = Vec::with_capacity(bytes);
    for message in messages {
        match format {
            Format::Grpc => {
                let start = out.len();
                out.extend_from_slice(&[0; PREFIX_BYTES]);
                let _has_room = message.encode(&mut out);
                let length = (out.len() - start - PREFIX_BYTES) as u32;
                out[start + 1..start + PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
            }
            Format::Json if is_stream => {
                out.extend_from_slice(b"{\"result\":");
                message.to_json(&[], &mut out);
                out.extend_from_slice(b"}\n");
            }
            Format::Json => message.to_json(&[], &mut out),
        }
    }
    Ok(if memory.held() > 0 {
        Bytes::from_owner(Counted { bytes: out, _memory: memory })
    } else {
        out.into()
    })
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::INVALID_ARGUMENT | Code::FAILED_PRECONDITION | Code::OUT_OF_RANGE => StatusCode::BAD_REQUEST,
        Code::NOT_FOUND => StatusCode::NOT_FOUND,
        Code::PERMISSION_DENIED => StatusCode::FORBIDDEN,
        Code::RESOURCE_EXHAUSTED => StatusCode::TOO_MANY_REQUESTS,
        Code::UNIMPLEMENTED => StatusCode::NOT_IMPLEMENTED,
        Code::UNAVAILABLE => StatusCode::SERVICE_UNAVAILABLE,
        Code::UNAUTHENTICATED => StatusCode::UNAUTHORIZED,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

fn put_status(headers: &mut HeaderMap, error: Option<&Error>) {
    let status = error.map_or(HeaderValue::from_static("0"), |error| u16::from(error.code.0).into());
    headers.insert(HeaderName::from_static("grpc-status"), status);
    let message = error.map(|error| utf8_percent_encode(&error.message, ESCAPED).to_string());
    if let Some(message) = message.and_then(|message| HeaderValue::try_from(message).ok()) {
        headers.insert(HeaderName::from_static("grpc-message"), message);
    }
}

/// The body of a response.
pub struct Outbound {
    format: Format,
    only: Option<Bytes>,
    /// It is polled only when the connection has room, which is what holds a watch back for a slow client.
    stream: Option<BoxStream<'static, Result<Bytes>>>,
    owes_trailers: bool,
}

/// A response in JSON that is no message.
pub(crate) fn plain(status: StatusCode, value: &serde_json::Value) -> Response<Outbound> {
    let mut response = Outbound::one(Format::Json, value.to_string().into());
    *response.status_mut() = status;
    response
}

impl Outbound {
    fn into_response(self) -> Response<Outbound> {
        let kind = if self.format == Format::Grpc { "application/grpc" } else { "application/json" };
        let mut response = Response::new(self);
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        response
    }

    pub(crate) fn one(format: Format, message: Bytes) -> Response<Outbound> {
        Outbound { format, only: Some(message), stream: None, owes_trailers: format == Format::Grpc }
            .into_response()
    }

    pub(crate) fn many(format: Format, stream: BoxStream<'static, Result<Bytes>>) -> Response<Outbound> {
        Outbound { format, only: None, stream: Some(stream), owes_trailers: format == Format::Grpc }
            .into_response()
    }

    pub(crate) fn failure(format: Format, error: &Error) -> Response<Outbound> {
        if format == Format::Json {
            let Error { code, message } = error;
            return plain(http_status(*code), &json!({"error": message, "message": message, "code": code.0}));
        }
        let mut response =
            Outbound { format, only: None, stream: None, owes_trailers: false }.into_response();
        put_status(response.headers_mut(), Some(error));
        response
    }
}

impl Body for Outbound {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<std::result::Result<Frame<Bytes>, Infallible>>> {
        let next = match (self.only.take(), &mut self.stream) {
            (None, Some(stream)) => ready!(stream.as_mut().poll_next(cx)),
            (only, _) => only.map(Ok),
        };
        let error = match next {
            Some(Ok(bytes)) => return Poll::Ready(Some(Ok(Frame::data(bytes)))),
            ended => ended.and_then(Result::err),
        };
        self.stream = None;
        let last = if std::mem::take(&mut self.owes_trailers) {
            let mut trailers = HeaderMap::with_capacity(2);
            put_status(&mut trailers, error.as_ref());
            Some(Frame::trailers(trailers))
        } else {
            error.map(|Error { code, message }| {
                let status = http_status(code).as_u16();
                let error =
                    json!({"grpc_code": code.0, "code": code.0, "http_code": status, "message": message});
                Frame::data(format!("{}\n", json!({ "error": error })).into())
            })
        };
        Poll::Ready(last.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.only.is_none() && self.stream.is_none() && !self.owes_trailers
    }

    fn size_hint(&self) -> SizeHint {
        let whole = self.only.as_ref().filter(|_| self.format == Format::Json);
        whole.map_or_else(SizeHint::default, |bytes| SizeHint::with_exact(bytes.len() as u64))
    }
}
