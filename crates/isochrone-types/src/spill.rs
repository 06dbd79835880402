//! Rows that go to temporary files when they are many.

pub mod block;
mod store;

pub use store::RowStore;
