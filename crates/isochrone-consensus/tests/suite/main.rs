//! Integration tests of consensus over the real log.

mod shell;
mod wal_log;
