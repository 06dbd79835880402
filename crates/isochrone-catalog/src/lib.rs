//! The catalog, and the other state that all front ends of a gateway share.
//!
//! * [`descriptor`] defines objects, [`store`] keeps them as rows, and [`snapshot`] is one version of them all.
//! * [`names`] resolves names. [`registry`] adds the system tables and functions that higher crates implement.
//! * [`locks`] keeps transactions and DDL apart on one node, and [`gateways`] does so between nodes.
//! * [`roles`], [`grants`] and [`login`] control access. [`rows`] encodes and decodes the rows of tables.
//! * [`sessions`] lists and signals the sessions of all nodes, and [`waits`] finds their deadlocks.
//! * [`database::Database`] holds a gateway's caches, sequences, advisory locks and notifications.
//!
//! This crate knows no plans and runs no statement.

pub mod advisory;
mod audit;
pub mod bound;
pub mod builtin;
pub mod cleanup;
pub mod codec;
pub mod collations;
pub mod commits;
pub mod database;
pub mod defaults;
pub mod descriptor;
pub mod dropped;
pub mod etcd;
pub mod extensions;
pub mod gateways;
pub mod grants;
pub mod hierarchy;
pub mod journal;
pub mod kafka_resources;
pub mod large_objects;
pub mod locks;
pub mod login;
pub mod messages;
pub mod names;
pub mod new_labels;
pub mod notify;
pub mod objects;
pub mod oids;
pub mod opaque;
pub mod opclass;
pub mod origin;
pub mod past;
pub mod permissions;
mod placement;
pub mod publication;
pub mod registry;
pub mod relation;
pub mod roles;
pub mod routines;
pub mod rows;
pub mod secret;
pub mod sequence_table;
pub mod sequences;
pub mod session_objects;
pub mod session_state;
pub mod sessions;
pub mod settings;
mod shared_map;
pub mod snapshot;
pub mod stamp;
pub mod statistics;
pub mod store;
pub mod stored;
pub mod subscription;
pub mod temporary;
pub mod text_search;
pub mod topics;
pub mod type_names;
pub mod types;
pub mod usage;
pub mod variables;
pub mod vector_index;
pub mod versions;
mod view;
pub mod waits;

pub use names::{Found, Names};
pub use snapshot::{CatalogSnapshot, Object, TableEntry};
pub use view::SessionView;
