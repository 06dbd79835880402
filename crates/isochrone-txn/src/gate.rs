//! Lets the node know when its coordinator writes, so that snapshots can skip idle nodes (OB7).

use std::sync::Arc;

use isochrone_shard::api::BoxFuture;

/// Its node counts as writing until this is dropped.
pub type Writing = Arc<()>;

/// What a commit passes before it chooses its timestamp.
pub trait WriteGate: Send + Sync {
    /// Counts a write. If there is a future, the write must wait for it.
    fn enter(&self) -> (Writing, Option<BoxFuture<'_, ()>>);
}

/// Waits until a write may begin. The result is to be held until the clock has been told of the write.
pub async fn pass(gate: &dyn WriteGate) -> Writing {
    let (writing, wait) = gate.enter();
    if let Some(wait) = wait {
        wait.await;
    }
    writing
}
