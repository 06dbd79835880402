//! Rewrites of a locked table under a new id, the filling of its indexes, and checks of all its rows. A [`Loader`] writes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_base::KeyRange;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::rows::{BATCH_ROWS, RowCodec, index_range};
use isochrone_exec::unique::UniqueKey;
use isochrone_kv::{Isolation, KvTxn, ScanOptions, Snapshot, TxnOptions};
use isochrone_plan::bind::formula::Formula;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, SqlState};

use crate::{DdlContext, Loader, Target};

const PAGE: ScanOptions = ScanOptions { reverse: false, rows_max: BATCH_ROWS };

/// Reads a locked table as it will be at COMMIT.
///
/// Rows that others committed before the lock may lie above the snapshot. So the snapshot moves to the present,
/// unless [`may_read_aside`] lets another transaction read them.
pub(crate) struct Reader {
    codec: RowCodec,
    aside: Option<Box<dyn KvTxn>>,
    rest: Option<KeyRange>,
}

/// Whether only this transaction can have written the table.
pub(crate) fn is_private(ctx: &DdlContext<'_>, table: &TableDescriptor) -> bool {
    ctx.is_temporary(table.oid) || ctx.state.made.contains(&table.oid)
}

/// REPEATABLE READ keeps its snapshot if it has not written the table.
pub(crate) fn may_read_aside(ctx: &DdlContext<'_>, table: &TableDescriptor) -> bool {
    ctx.state.isolation == Isolation::RepeatableRead
        && !is_private(ctx, table)
        && !ctx.state.dirty.contains(&table.oid)
}

fn begin_aside(ctx: &DdlContext<'_>, snapshot: Snapshot) -> Box<dyn KvTxn> {
    let isolation = Isolation::RepeatableRead;
    ctx.store().begin(TxnOptions { isolation, read_only: true, snapshot, ..TxnOptions::default() })
}

/// Whether the table has the same rows now as at the transaction's snapshot.
async fn is_unchanged(ctx: &mut DdlContext<'_>, table: &TableDescriptor) -> Result<bool, Error> {
    let (mut then, mut now) =
        (begin_aside(ctx, Snapshot::At(ctx.txn.read_ts())), begin_aside(ctx, Snapshot::Now));
    let mut rest = Some(index_range(table.table_id, 0));
    while let Some(range) = rest {
        ctx.check_hold()?;
        let old = then.peek_scan(&range, PAGE).await.map_err(kv_error)?;
        let new = now.peek_scan(&range, PAGE).await.map_err(kv_error)?;
        if (&old.rows, &old.rest) != (&new.rows, &new.rest) {
            return Ok(false);
        }
        rest = new.rest;
    }
    Ok(true)
}

impl Reader {
    pub async fn new(ctx: &mut DdlContext<'_>, table: &Arc<TableDescriptor>) -> Result<Reader, Error> {
        let is_aside = may_read_aside(ctx, table);
        Reader::open(ctx, table, is_aside).await
    }

    /// `is_aside` needs [`may_read_aside`].
    pub async fn open(
        ctx: &mut DdlContext<'_>,
        table: &Arc<TableDescriptor>,
        is_aside: bool,
    ) -> Result<Reader, Error> {
        if !is_aside && !is_private(ctx, table) {
            ctx.txn.refresh().await.map_err(kv_error)?;
        }
        let aside = is_aside.then(|| begin_aside(ctx, Snapshot::Now));
        Ok(Reader { codec: RowCodec::new(table)?, aside, rest: Some(index_range(table.table_id, 0)) })
    }

    /// The transaction that reads.
    pub fn txn<'a>(&'a mut self, ctx: &'a mut DdlContext<'_>) -> &'a mut dyn KvTxn {
        match &mut self.aside {
            Some(aside) => &mut **aside,
            None => &mut *ctx.txn,
        }
    }

    /// The next rows, [`BATCH_ROWS`] at most.
    pub async fn next(&mut self, ctx: &mut DdlContext<'_>) -> Result<Option<Vec<Vec<Datum>>>, Error> {
        let Some(range) = self.rest.take() else { return Ok(None) };
        ctx.check_hold()?;
        let page = self.txn(ctx).peek_scan(&range, PAGE).await.map_err(kv_error)?;
        self.rest = page.rest;
        if self.rest.is_some() {
            tokio::task::yield_now().await;
        }
        page.rows.iter().map(|(key, value)| self.codec.decode(key, value)).collect::<Result<_, _>>().map(Some)
    }
}

/// Feeds every row of `old`, with the value of `computed` behind its columns, through `map` into `loader`.
async fn feed(
    ctx: &mut DdlContext<'_>,
    old: &Arc<TableDescriptor>,
    is_aside: bool,
    loader: &mut Loader,
    computed: Option<&Formula>,
    map: &(dyn Fn(Vec<Datum>) -> Result<Vec<Datum>, Error> + Send + Sync),
) -> Result<(), Error> {
    let names = ctx.names();
    if ctx.state.isolation == Isolation::RepeatableRead && ctx.is_temporary(old.oid) {
        // LD3 would fail if the tables that it was filled from have changed.
        loader.never_bulk();
    }
    let mut reader = Reader::open(ctx, old, is_aside).await?;
    while let Some(rows) = reader.next(ctx).await? {
        for mut row in rows {
            if let Some(formula) = computed {
                row.push(ctx.query.eval(formula, &row, &names, ctx.settings).await?);
            }
            if loader.push(&map(row)?)? {
                loader.flush(&mut *ctx.txn, false).await?;
            }
        }
    }
    loader.flush(&mut *ctx.txn, true).await
}

/// Writes every row of `old`, changed by `map`, with all index entries under the fresh id of `new`.
pub(crate) async fn rewrite_table(
    ctx: &mut DdlContext<'_>,
    old: &Arc<TableDescriptor>,
    new: &Arc<TableDescriptor>,
    computed: Option<&Formula>,
    map: &(dyn Fn(Vec<Datum>) -> Result<Vec<Datum>, Error> + Send + Sync),
) -> Result<u64, Error> {
    // Checks that wait hold keys of the old types.
    ctx.state.deferred.refuse("ALTER TABLE", old, true)?;
    let mut loader = Loader::new(
        ctx.store(),
        new,
        Target::Fresh { empty: true },
        &ctx.query.view(ctx.names()),
        ctx.settings,
    )?
    .creating();
    let is_aside = may_read_aside(ctx, old);
    feed(ctx, old, is_aside, &mut loader, computed, map).await?;
    if loader.is_bulk() {
        ctx.state.loaded.insert(new.table_id);
    } else {
        ctx.state.dirty.insert(new.oid);
    }
    check_deferrable(ctx, new, None).await?;
    Ok(loader.rows())
}

/// 23505 if two rows share the key of a deferrable constraint (or of `only` this index), which a [`Loader`] cannot tell.
async fn check_deferrable(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    only: Option<u32>,
) -> Result<(), Error> {
    for index in table.indexes.iter().filter(|i| i.deferrable && only.is_none_or(|id| id == i.id)) {
        let (key, mut reader) = (UniqueKey(table, index), Reader::new(ctx, table).await?);
        while let Some(rows) = reader.next(ctx).await? {
            for row in rows {
                if let Some(values) = key.of_row(&row) {
                    key.check(ctx.txn, values, ctx.settings, true).await?;
                }
            }
        }
    }
    Ok(())
}

/// Fills an index that nobody else sees, of a locked table.
pub(crate) async fn fill_index(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    index: u32,
) -> Result<(), Error> {
    let mut loader =
        Loader::new(ctx.store(), table, Target::Index(index), &ctx.query.view(ctx.names()), ctx.settings)?;
    let progress = ctx.activity.begins_index(table.oid, index, false);
    let count = |row| {
        progress.rows.fetch_add(1, Relaxed);
        Ok(row)
    };
    // The transaction may read the index, which must then have the rows of its snapshot.
    let is_aside = may_read_aside(ctx, table) && is_unchanged(ctx, table).await?;
    feed(ctx, table, is_aside, &mut loader, None, &count).await?;
    if !loader.is_bulk() && loader.rows() > 0 {
        ctx.state.dirty.insert(table.oid);
    }
    check_deferrable(ctx, table, Some(index)).await
}

/// Has the (locked) table any row for which `wrong` says so? Reads all of it.
pub(crate) async fn find_row(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    wrong: &(dyn Fn(&[Datum]) -> bool + Send + Sync),
) -> Result<bool, Error> {
    let mut reader = Reader::new(ctx, table).await?;
    while let Some(rows) = reader.next(ctx).await? {
        if rows.iter().any(|row| wrong(row)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// 23502 when a locked table has a NULL in one of the columns.
pub(crate) async fn check_not_null(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    columns: &BTreeSet<usize>,
) -> Result<(), Error> {
    for &at in columns {
        if find_row(ctx, table, &move |row| row[at].is_null()).await? {
            return Err(contains_null(table, at));
        }
    }
    Ok(())
}

pub(crate) fn contains_null(table: &TableDescriptor, at: usize) -> Error {
    let column = &table.columns[at].name;
    Error::new(
        SqlState::NOT_NULL_VIOLATION,
        format!("column \"{column}\" of relation \"{}\" contains null values", table.name),
    )
    .with_table(table.schema.clone(), table.name.clone())
    .with_column(column.clone())
}
