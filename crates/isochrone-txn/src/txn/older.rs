//! What a transaction does differently until the cluster's upgrade is finished.
//!
//! A request that an older cluster lacks altogether, such as a batched read, needs nothing here. It is not
//! sent, and the transaction goes on as if it had brought no answer.

use isochrone_base::version;
use isochrone_kv::Error;
use isochrone_shard::api::{LockIf, LockMode};

use super::context::Context;

/// Bytes of keys and values that one transaction may write where large ones cannot be staged: they are kept
/// in memory, and in the logs in few entries.
const UNSTAGED_BYTES_MAX: usize = 64 << 20;

/// Older leaseholders do not tell the writers of a row from its other holders.
pub(super) fn lock_mode(cx: &Context, mode: LockMode) -> LockMode {
    if cx.has(version::CONCURRENCY) { mode } else { mode.unwritten() }
}

/// Older leaseholders grant a lock unconditionally. `None`: they do not send the row with it either.
pub(super) fn locking_read(cx: &Context, only_if: LockIf) -> Option<LockIf> {
    match cx.has(version::CONCURRENCY) {
        true => Some(only_if),
        false => cx.has(version::LOCKING_READS).then_some(LockIf::Always),
    }
}

/// Refuses a commit that would have to be staged.
pub(super) fn check_unstaged(bytes: usize) -> Result<(), Error> {
    if bytes > UNSTAGED_BYTES_MAX {
        let why = format!(
            "a transaction writes at most {UNSTAGED_BYTES_MAX} bytes until the upgrade of the cluster is finished"
        );
        return Err(Error::TooLarge(why));
    }
    Ok(())
}
