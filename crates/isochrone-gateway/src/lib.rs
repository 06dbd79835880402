//! What all front ends of a gateway share, and what gateways send to each other.
//!
//! * [`database::Database`] joins the parts, on top of [`services`]. [`login`] admits clients.
//! * [`catalog_cache`] has the committed catalog, and [`past`] earlier ones.
//! * [`locks`] keeps transactions and DDL apart on one node, and [`gateways`] does so between nodes.
//! * [`sessions`] lists and signals the sessions of all nodes, and [`waits`] finds their deadlocks.
//! * [`sequences`], [`advisory`] and [`notify`] serve the SQL features of those names.
//! * [`residency`] keeps writes of pinned keys within their constraints.
//! * [`dropped`], [`cleanup`], [`temporary`] and [`journal`] each have a task that frees space.
//!
//! This crate knows no plans and no protocol of clients, and runs no statement.

pub mod advisory;
mod audit;
pub mod bugs;
pub mod catalog_cache;
mod catalog_update;
pub mod cleanup;
pub mod commits;
pub mod copies;
pub mod cut_off;
pub mod database;
pub mod defaults;
pub mod dropped;
pub mod etcd;
pub mod fragments;
pub mod gateways;
mod ids;
pub mod journal;
pub mod kafka_resources;
pub mod locking;
pub mod locks;
pub mod login;
pub mod messages;
pub mod new_labels;
pub mod notify;
pub mod past;
pub mod placement;
pub mod residency;
mod schema;
pub mod secret;
pub mod sequences;
pub mod services;
pub mod sessions;
pub mod statistics;
pub mod subscription;
pub mod temporary;
pub mod topics;
pub mod usage;
pub mod versions;
pub mod waits;
pub mod zones;
