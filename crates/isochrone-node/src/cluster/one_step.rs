//! Commits of one piece at their leaseholder: plain ones (R13), and edits (R46), which the shard cannot compute
//! because it does not know rows.

use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_shard::LocalShards;
use isochrone_shard::api::{BoxFuture, Error, LockMode, Mode, Piece, Prepared, ShardClient};
use isochrone_types::pushdown::Edit;

/// Commits the piece at a shard that this node leads.
pub fn commit(local: &LocalShards, piece: Piece) -> BoxFuture<'_, Result<Prepared, Error>> {
    if piece.mode != Mode::Edit {
        return local.commit1(piece);
    }
    Box::pin(async move {
        let (key, edit) = piece
            .writes
            .first()
            .and_then(|write| Some((write.key.get(INDEX_PREFIX_BYTES..)?.to_vec(), write.value.clone()?)))
            .and_then(|(key, edit)| Some((key, Edit::decode(edit)?)))
            .ok_or_else(|| Error::Invalid("an edit cannot be read".into()))?;
        let mode = if matches!(edit, Edit::Update { .. }) { LockMode::Write } else { LockMode::Delete };
        local.commit_edit(piece, mode, |row| edit.apply(&key, row)).await
    })
}
