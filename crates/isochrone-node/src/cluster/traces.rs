//! The spans of a request to a shard, at the node that sends it and at the one that answers it.

use isochrone_base::codec::{DecodeError, Reader, put_txn, put_u64};
use isochrone_base::trace::{self, Context, Span};
use isochrone_base::{Bytes, NodeId, ShardId, TxnId};
use isochrone_shard::wire::Request;

use super::Kind;

fn name(request: &Request) -> &'static str {
    match request {
        Request::Get { .. } => "get",
        Request::Scan { .. } => "scan",
        Request::LookUp(..) => "look up",
        Request::Compute(..) => "compute",
        Request::Lock { .. }
        | Request::LockMany { .. }
        | Request::LockIf { .. }
        | Request::LockAndList(..) => "lock",
        Request::Validate { .. } => "validate",
        Request::Changes(..) => "changes",
        Request::Prepare(_) => "prepare",
        Request::Commit1(_) => "commit",
        Request::Decide { .. } => "decide",
        Request::Resolve { .. } => "resolve",
        _ => "request",
    }
}

#[inline]
pub(super) fn sending(request: &Request, shard: ShardId, to: NodeId) -> Option<Span> {
    let span = Span::begin(Some(Context::current()?), trace::Kind::Client, name(request))?;
    Some(span.with("isochrone.shard", shard).with("isochrone.peer", to))
}

#[inline]
pub(super) fn answering(request: &Request, parent: Option<Context>) -> Option<Span> {
    Span::begin(Some(parent?), trace::Kind::Server, name(request))
}

/// Begins the payload of a request. No statement is traced before the cluster has the version for that.
pub(super) fn put_head(payload: &mut Vec<u8>, span: Option<&Span>) {
    let Some(Span(span)) = span else { return payload.push(Kind::Shard as u8) };
    payload.push(Kind::Traced as u8);
    put_txn(payload, TxnId(span.context.trace));
    put_u64(payload, span.context.span);
}

/// Takes the context off the body of a [`Kind::Traced`].
pub(super) fn take_head(body: Bytes) -> Result<(Context, Bytes), DecodeError> {
    let mut r = Reader::new(body);
    Ok((Context { trace: r.txn()?.0, span: r.u64()? }, r.take(r.remaining())?))
}
