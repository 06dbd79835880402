//! The catalog: descriptors stored as rows below the first user table, a cached snapshot of them per node, the locks
//! that keep transactions and DDL apart on a node (`locks`) and between nodes (`gateways`), sequences, advisory locks, and
//! defaults of settings.

pub mod advisory;
mod audit;
pub mod builtin;
pub mod calls;
pub mod codec;
pub mod collations;
pub mod database;
pub mod defaults;
pub mod descriptor;
pub mod gateways;
pub mod grants;
pub mod locks;
pub mod login;
pub mod messages;
pub mod names;
pub mod notify;
pub mod oids;
pub mod opaque;
pub mod opclass;
pub mod origin;
pub mod permissions;
mod placement;
pub mod publication;
pub mod registry;
pub mod relation;
pub mod roles;
pub mod routines;
pub mod rows;
pub mod sequence_table;
pub mod sequences;
pub mod session_objects;
pub mod session_state;
pub mod settings;
mod shared_map;
pub mod snapshot;
pub mod statistics;
pub mod store;
pub mod stored;
pub mod subscription;
pub mod temporary;
pub mod type_names;
pub mod types;
pub mod variables;
mod view;

pub use names::{Found, Names};
pub use snapshot::{CatalogSnapshot, Object, TableEntry};
pub use view::SessionView;
