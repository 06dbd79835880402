//! Messages in the bodies of HTTP: the framing of gRPC, and the JSON of etcd's gateway.

mod inbound;
mod outbound;

pub(crate) use inbound::Inbound;
pub use outbound::Outbound;
pub(crate) use outbound::{encode, plain};

/// How a call's messages are written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Format {
    Grpc,
    Json,
}

/// Before each message of gRPC: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;
