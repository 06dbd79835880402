//! Sequences in the system catalogs.

use isochrone_catalog::descriptor::SequenceDescriptor;

use crate::{Rows, Source};

pub(crate) fn pg_sequence(s: &Source) -> Rows {
    let rows = s.sequences().map(|q| {
        row!(s; seqrelid: q.oid, seqtypid: q.ty.oid(), seqstart: q.start, seqincrement: q.increment,
            seqmax: q.max, seqmin: q.min, seqcache: i64::from(q.cache), seqcycle: q.cycle)
    });
    Ok(rows.collect())
}

pub(crate) async fn pg_sequences(s: &Source<'_>) -> Rows {
    let sequences: Vec<&SequenceDescriptor> = s.sequences().map(|q| &**q).collect();
    let positions = s.db.sequences().positions(&sequences).await?;
    let rows = sequences.into_iter().zip(positions).map(|(q, (last, called))| {
        row!(s; schemaname: &q.schema, sequencename: &q.name, sequenceowner: s.role_name(s.owner(q.oid)),
            data_type: q.ty.oid(), start_value: q.start, min_value: q.min, max_value: q.max,
            increment_by: q.increment, cycle: q.cycle, cache_size: i64::from(q.cache),
            last_value: (called && s.names.require_sequence(q.oid, "currval").is_ok()).then_some(last))
    });
    Ok(rows.collect())
}
