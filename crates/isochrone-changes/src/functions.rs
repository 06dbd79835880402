//! The SQL functions of the log. One that gives rows computes them all at once, within the statement's memory (53200).

use std::sync::Arc;

use isochrone_base::Timestamp;
use isochrone_base::memory::Account;
use isochrone_catalog::Names;
use isochrone_catalog::database::settled_now;
use isochrone_catalog::session_state::SessionShared;
use isochrone_kv::BoxFuture;
use isochrone_log::lsn::{lsn_datum, lsn_text};
use isochrone_plan::bind::log_functions::find;
use isochrone_types::record::{self, Fields};
use isochrone_types::{Datum, Error, EvalContext, Packed, Settings, SqlState, Type};

use crate::plugin::Decoding;
use crate::{Consumer, Event, Reader};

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
fn fit_window(reader: &mut Reader, limit: Option<&Datum>) {
    const CHANGE_BYTES: usize = 512;
    const WINDOW_BYTES_MIN: usize = 4 << 20;
    if let Some(limit @ 1..) = limit.and_then(Datum::as_i64) {
        reader.window_bytes =
            reader.window_bytes.min((limit as usize).saturating_mul(CHANGE_BYTES).max(WINDOW_BYTES_MIN));
    }
}

fn text(arg: &Datum) -> Result<&str, Error> {
    arg.as_str().ok_or_else(|| Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "this argument must not be null"))
}

/// The LSN in an argument, or the end of the log if that comes first.
async fn lsn_or_end(names: &Names, arg: &Datum) -> Result<Timestamp, Error> {
    let given = match arg {
        Datum::Packed(_, bytes) => Timestamp(bytes.iter().fold(0, |n, byte| n << 8 | u64::from(*byte))),
        _ => Timestamp::MAX,
    };
    Ok(if given <= names.db.store().now() { given } else { given.min(settled_now(&names.db).await?.next()) })
}

/// Runs a call. Rows come as an array of records.
pub fn call<'a>(
    name: &'a str,
    args: &'a [Datum],
    names: &'a Names,
    shared: Arc<SessionShared>,
    eval: &'a EvalContext<'_>,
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
        let consumer = Consumer::new(names.clone(), shared, eval.settings);
        let is_true = |at: usize| args.get(at).is_some_and(Datum::is_true);
        match name {
            "isochrone.changes" => changes(&consumer?, args, &mut rows).await?,
            _ if name.starts_with("pg_logical_slot") => decode(&consumer?, name, args, &mut rows).await?,
            _ if args.iter().any(Datum::is_null) => return Ok(Datum::Null),
            "pg_create_logical_replication_slot" => {
                if is_true(3) {
                    return Err(Error::unsupported("decoding of prepared transactions"));
                }
                let position = consumer?.create_slot(text(&args[0])?, text(&args[1])?, is_true(2)).await?;
                rows.push(vec![args[0].clone(), lsn_datum(position)])?;
            }
            "pg_drop_replication_slot" => {
                return consumer?.drop_slot(text(&args[0])?, false).await.map(|()| "".into());
            }
            "pg_replication_slot_advance" => {
                let ((mut slot, _claim), to) = (
                    consumer?.acquire_slot(text(&args[0])?, "advance").await?,
                    lsn_or_end(names, &args[1]).await?,
                );
                if to < slot.position {
                    let [to, least] = [to, slot.position].map(lsn_text);
                    let message = format!("cannot advance replication slot to {to}, minimum is {least}");
                    return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
                }
                slot.confirm(&**names.db.store(), to).await?;
                rows.push(vec![args[0].clone(), lsn_datum(to)])?;
            }
            "pg_get_publication_tables" => {
                let publication = names.snapshot.publication(text(&args[0])?)?;
                for table in names.snapshot.tables() {
                    if let Some(listing) = publication.listing(&names.snapshot, table) {
                        let [columns, filter] =
                            isochrone_catalog::publication::listed(table, publication.oid, listing)?;
                        rows.push(vec![Datum::Oid(table.oid), columns, filter])?;
                    }
                }
            }
            _ => return Ok(lsn_datum(lsn_or_end(names, &Datum::Null).await?)),
        }
        Ok(Datum::array(Type::Record, rows.rows))
    })
}

/// `isochrone.changes(after [, upto [, limit [, table, ..]]])`
async fn changes(consumer: &Consumer, args: &[Datum], rows: &mut Rows<'_>) -> Result<(), Error> {
    let after = consumer.moment(text(&args[0])?).await?;
    let upto = consumer.moment(args.get(1).and_then(Datum::as_str).unwrap_or("now")).await?;
    let tables: Vec<_> = args.iter().skip(3).map(text).collect::<Result<_, _>>()?;
    let mut reader = consumer.read(after, &tables).await?;
    fit_window(&mut reader, args.get(2));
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
    fit_window(&mut decoding.reader, args.get(2));
    let binary = name.contains("binary");
    if !binary && decoding.slot.plugin == "pgoutput" {
        let message = format!(
            "output plugin \"pgoutput\" produces binary output, but function \"{name}\" expects textual data"
        );
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    let (upto, mut messages) = (lsn_or_end(&consumer.names, &args[1]).await?.prev(), Vec::new());
    while let Some(event) = decoding.reader.next(upto).await.transpose() {
        let between = matches!(event, Ok(Event::Resolved(_)));
        decoding.decode(event, &mut messages)?;
        for m in messages.drain(..) {
            let data =
                if binary { Datum::bytes(m.data) } else { Datum::text(String::from_utf8_lossy(&m.data)) };
            rows.push(vec![lsn_datum(m.lsn), Packed::Xid.numbered(m.xid.into()), data])?;
        }
        if between && rows.has(args.get(2)) {
            break;
        }
    }
    if name.contains("get") {
        decoding.slot.confirm(&**consumer.names.db.store(), decoding.position).await?;
    }
    Ok(())
}
