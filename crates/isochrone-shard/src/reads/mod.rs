//! Serves reads, at the leaseholder and at followers.

pub mod changes;
pub(crate) mod compute;
pub mod follower;
pub mod grants;
pub(crate) mod lookups;
pub(crate) mod overtaken;
pub mod quiet;
pub(crate) mod read;
pub mod tscache;
pub(crate) mod view;
