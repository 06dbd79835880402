//! The SQL functions of the log. One that gives rows computes them all at once, within the statement's memory (53200).

use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_base::sync::lock;
use isochrone_base::{Timestamp, version};
use isochrone_catalog::Names;
use isochrone_catalog::dialect::Dialect;
use isochrone_catalog::publication::listed;
use isochrone_catalog::session_state::SessionShared;
use isochrone_gateway::database::{Database, settled_now};
use isochrone_gateway::journal::{Entry, Journal};
use isochrone_kv::buffer::Head;
use isochrone_kv::{BoxFuture, KvTxn, TxnOptions};
use isochrone_log::journal::Checkpoint;
use isochrone_log::lsn::{Lsn, lsn_datum, lsn_of, lsn_text};
use isochrone_plan::bind::log_functions::{PUBLICATION_TABLES, TABLES_OF_PUBLICATIONS, find};
use isochrone_types::containers::array::Array;
use isochrone_types::containers::record::{self, Fields};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, EvalContext, Packed, Settings, SqlState, Type, upgrade};

use crate::decoding::Decoding;
use crate::journals::Record;
use crate::{Consumer, Event, origins};

/// The result of a call, as records.
struct Rows<'a> {
    fields: Fields,
    rows: Vec<Datum>,
    settings: &'a Settings,
    memory: Account,
}

impl Rows<'_> {
    fn push(&mut self, values: Vec<Datum>) -> Result<(), Error> {
        self.memory.grow(values.iter().map(Datum::memory_bytes).sum::<usize>() + 128)?;
        self.rows.push(record::construct(self.fields.clone(), values, self.settings)?);
        Ok(())
    }

    fn has(&self, limit: Option<&Datum>) -> bool {
        limit.and_then(Datum::as_i64).is_some_and(|limit| limit > 0 && self.rows.len() as i64 >= limit)
    }
}

/// A call with a limit reads about as far ahead as it needs. The rest waits in a backlog for the next call.
fn fit_window(bytes: &mut usize, limit: Option<&Datum>) {
    const CHANGE_BYTES: usize = 512;
    const WINDOW_BYTES_MIN: usize = 4 << 20;
    if let Some(limit @ 1..) = limit.and_then(Datum::as_i64) {
        *bytes = (*bytes).min((limit as usize).saturating_mul(CHANGE_BYTES).max(WINDOW_BYTES_MIN));
    }
}

fn text(arg: &Datum) -> Result<&str, Error> {
    arg.as_str().ok_or_else(|| Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "this argument must not be null"))
}

/// The LSN in an argument, or the end of the log if that comes first.
async fn lsn_or_end(names: &Names, arg: &Datum) -> Result<Timestamp, Error> {
    let given = lsn_of(arg).unwrap_or(Lsn::MAX);
    Ok(if given <= names.db.store().now() {
        given
    } else {
        given.min(settled_now(Database::of(names)).await?.next())
    })
}

/// Runs a call. Rows come as an array of records.
pub fn call<'a>(
    name: &'a str,
    args: &'a [Datum],
    names: &'a Names,
    shared: Arc<SessionShared>,
    eval: &'a EvalContext<'_>,
    txn: &'a mut dyn KvTxn,
) -> BoxFuture<'a, Result<Datum, Error>> {
    Box::pin(async move {
        let fields =
            find(name).iter().flat_map(|f| f.columns).map(|(name, ty)| ((*name).into(), *ty)).collect();
        let mut rows = Rows {
            fields,
            rows: Vec::new(),
            settings: eval.settings,
            memory: eval.settings.memory.account(),
        };
        let consumer = Consumer::new(names.clone(), shared.clone(), eval.settings);
        let is_true = |at: usize| args.get(at).is_some_and(Datum::is_true);
        match name {
            "isochrone.changes" => changes(&consumer?, args, false, &mut rows).await?,
            "isochrone.change_history" => changes(&consumer?, args, true, &mut rows).await?,
            "isochrone.undo" => {
                crate::undo::script(&consumer?, text(&args[0])?, text(&args[1])?, &mut |row| rows.push(row))
                    .await?
            }
            _ if name.starts_with("pg_logical_slot") => decode(&consumer?, name, args, &mut rows).await?,
            _ if args.iter().any(Datum::is_null) => return Ok(Datum::Null),
            "pg_logical_emit_message" => return emit(names, &shared, args, txn).await.map(lsn_datum),
            _ if let Some(verb) = name.strip_prefix("pg_replication_origin_") => {
                return origins::call(&consumer?, verb, args).await;
            }
            "pg_create_logical_replication_slot" => {
                if is_true(3) {
                    return Err(Error::unsupported("decoding of prepared transactions"));
                }
                let slot = consumer?.create_slot(text(&args[0])?, text(&args[1])?, is_true(2)).await?;
                rows.push(vec![args[0].clone(), lsn_datum(slot.confirmed)])?;
            }
            "pg_drop_replication_slot" => {
                return consumer?.drop_slot(text(&args[0])?, false).await.map(|()| "".into());
            }
            "pg_replication_slot_advance" => {
                let ((mut slot, _claim), to) = (
                    consumer?.acquire_slot(text(&args[0])?, "advance").await?,
                    lsn_or_end(names, &args[1]).await?,
                );
                if to < slot.confirmed {
                    let [to, least] = [to, slot.confirmed].map(lsn_text);
                    let message = format!("cannot advance replication slot to {to}, minimum is {least}");
                    return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
                }
                slot.advance(&**names.db.store(), to).await.map_err(|e| slot.explain(e))?;
                rows.push(vec![args[0].clone(), lsn_datum(to)])?;
            }
            PUBLICATION_TABLES => {
                publication_tables(names, &args[..1], |row| rows.push(row[1..].to_vec()))?;
            }
            _ if let (true, [Datum::Array(publications)]) = (name == TABLES_OF_PUBLICATIONS.name, args) => {
                publication_tables(names, &publications.items, |row| rows.push(row.to_vec()))?;
            }
            _ => {
                // The caller may wait until a consumer has come so far.
                let end = lsn_or_end(names, &Datum::Null).await?;
                Database::of(names).log().note_commit(end);
                return Ok(lsn_datum(end));
            }
        }
        Ok(Datum::array(Type::Record, rows.rows))
    })
}

/// The rows of `pg_get_publication_tables`: the publication, the table, its columns and its filter.
fn publication_tables(
    names: &Names,
    publications: &[Datum],
    mut push: impl FnMut([Datum; 4]) -> Result<(), Error>,
) -> Result<(), Error> {
    let catalog = &names.snapshot;
    let publications = publications.iter().map(|name| catalog.publication(text(name)?));
    let publications = publications.collect::<Result<Vec<_>, _>>()?;
    for publication in &publications {
        for table in catalog.tables() {
            let Some(listing) = publication.listing(catalog, table) else { continue };
            // A subscriber would copy the rows of such a partition twice.
            let mut published = publications.iter().filter_map(|other| other.published_as(catalog, table));
            if published.any(|(named, _)| named.oid != table.oid) {
                continue;
            }
            let [mut columns, filter] = listed(table, publication.oid, listing)?;
            // From PostgreSQL 18 on, a subscriber takes NULL to include the generated columns.
            if columns.is_null() && names.dialect >= Dialect::Postgres18 {
                let ids = listing
                    .positions(table, publication)
                    .into_iter()
                    .map(|at| Datum::Int2(table.columns[at].id as i16));
                let ids = Vec::from_iter(ids);
                if !ids.is_empty() {
                    columns = Array::new(Type::Int2, ids).to_vector()?;
                }
            }
            push([Datum::Oid(publication.oid), Datum::Oid(table.oid), columns, filter])?;
        }
    }
    Ok(())
}

/// `pg_logical_emit_message(transactional, prefix, content)`. The message's LSN will not be below the result.
async fn emit(
    names: &Names,
    shared: &SessionShared,
    args: &[Datum],
    txn: &mut dyn KvTxn,
) -> Result<Lsn, Error> {
    let (db, is_transactional) = (Database::of(names), args[0].is_true());
    if !db.store().has_version(version::JOURNALS) {
        return Err(upgrade::unsupported("pg_logical_emit_message"));
    }
    let content = if let Datum::Bytes(bytes) = &args[2] { &bytes[..] } else { text(&args[2])?.as_bytes() };
    let entry = Entry::Message(is_transactional, [text(&args[1])?.as_bytes(), content]);
    let Some(journal) = Journal::of(db, names.snapshot.database) else { return Ok(db.store().now()) };
    if is_transactional {
        return journal.append(txn, &entry).map(|()| db.store().now());
    }
    shared.slots.changed.store(true, std::sync::atomic::Ordering::Relaxed);
    let mut own = db.store().begin(TxnOptions::default());
    journal.append(&mut *own, &entry)?;
    lock(&shared.slots.origin).iter().for_each(|session| own.label_journal(session.origin.encode()));
    let ts = own.commit().await.map_err(kv_error)?;
    db.log().note_commit(ts);
    Ok(Checkpoint::default().number(ts, &Head { entries: 1, ..Head::default() }).1.next())
}

/// `isochrone.changes(after [, upto [, limit [, table, ..]]])`, and `isochrone.change_history`.
async fn changes(
    consumer: &Consumer,
    args: &[Datum],
    history: bool,
    rows: &mut Rows<'_>,
) -> Result<(), Error> {
    let after = consumer.moment(text(&args[0])?).await?;
    let upto = consumer.moment(args.get(1).and_then(Datum::as_str).unwrap_or("now")).await?;
    let tables: Vec<_> = args.iter().skip(3).map(text).collect::<Result<_, _>>()?;
    let mut reader = consumer.read(after, &tables).await?;
    if history {
        reader = reader.with_history().await?;
    }
    fit_window(&mut reader.window_bytes, args.get(2));
    while let Some(event) = reader.next(upto).await? {
        match event {
            Event::Change(c) => {
                let ([key, old, new], shard) =
                    (c.objects()?, c.shard.map_or(Datum::Null, |s| Datum::Int8(s.0 as i64)));
                let [ts, txn, table] =
                    [c.ts.to_string(), format!("{:016x}", c.txn), c.table.name()].map(Datum::from);
                rows.push(vec![
                    ts,
                    txn,
                    Datum::Int8(c.seq as i64),
                    table,
                    c.op.name().into(),
                    key,
                    old,
                    new,
                    shard,
                ])?;
            }
            Event::Resolved(_) if rows.has(args.get(2)) => break,
            Event::Resolved(_) => {}
        }
    }
    Ok(())
}

/// `pg_logical_slot_{get,peek}[_binary]_changes(slot, upto_lsn, upto_nchanges [, option, value, ..])`
async fn decode(consumer: &Consumer, name: &str, args: &[Datum], rows: &mut Rows<'_>) -> Result<(), Error> {
    let (options, []) = args[3..].as_chunks() else {
        return Err(Error::invalid_parameter("array must have even number of elements"));
    };
    let options = options
        .iter()
        .map(|[name, value]| Ok((text(name)?.to_owned(), text(value)?.to_owned())))
        .collect::<Result<_, Error>>()?;
    let mut decoding = Decoding::open(consumer, text(&args[0])?, Timestamp::MIN, &options).await?;
    fit_window(&mut decoding.window_bytes, args.get(2));
    let binary = name.contains("binary");
    if !binary && decoding.slot.plugin == "pgoutput" {
        let message = format!(
            "output plugin \"pgoutput\" produces binary output, but function \"{name}\" expects textual data"
        );
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    let (upto, mut messages) = (lsn_or_end(&consumer.names, &args[1]).await?.prev(), Vec::new());
    while let Some(record) = decoding.next(upto).await? {
        let between = match &record {
            Record::Begin(next) if lsn_of(&args[1]).is_some_and(|end| next.commit >= end) => break,
            record => matches!(record, Record::Begin(_) | Record::Checkpoint(_)),
        };
        decoding.decode(record, &mut messages)?;
        for m in messages.drain(..) {
            let data = if binary {
                Datum::bytes(m.data)
            } else {
                Datum::text(String::from_utf8_lossy(&m.data).replace('\0', "\u{fffd}"))
            };
            rows.push(vec![lsn_datum(m.lsn), Packed::Xid.numbered(m.xid.into()), data])?;
        }
        if between && rows.has(args.get(2)) {
            break;
        }
    }
    if name.contains("get") {
        decoding.slot.confirm(&**consumer.db.store(), decoding.position, decoding.checkpoint).await?;
    }
    Ok(())
}
