//! Kafka's protocol, served from [`isochrone_topics`].
//!
//!     connection   requests in, responses out, in one order
//!     frame        their bounds
//!     handshake    the requests of a login
//!     login        who a client is
//!     api          the calls and versions that are served, each handed to its module
//!     produce, fetch, look_ups, metadata, groups, consumers, offsets, transactions
//!     admin, configs, broker_settings, acls, inspection, reassignments
//!     topology     replicas and racks
//!     service      what the connections of a port share, and its background work
//!
//! Any node serves any partition, so a call is refused after a leader has moved only if it names the old
//! leader epoch.
//!
//! How it fails: a request that cannot be read, or has no room in the memory budget, closes its connection, and so
//! does every request at a node that has lost contact with the cluster. Clients then try another node.
//!
//! This crate knows no SQL engine: the server runs the statements that define topics ([`Definitions`]).
#![forbid(unsafe_code)]

/// A message of the protocol with these fields, and the defaults of the others.
macro_rules! message {
    ($name:path { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        let mut message = <$name>::default();
        $(message.$field = message!(@value $field $($value)?);)*
        message
    }};
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
}

mod acls;
mod admin;
mod api;
mod broker_settings;
mod call;
mod configs;
mod connection;
mod consumers;
mod decode;
mod fetch;
mod frame;
mod groups;
mod handshake;
mod inspection;
mod login;
mod look_ups;
mod metadata;
pub mod metrics;
mod offsets;
mod produce;
mod reassignments;
mod service;
mod topology;
mod transactions;

pub use api::{API_VERSIONS, check_request};
pub use service::{Definitions, Service};
