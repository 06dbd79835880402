//! The functions on topics. All that they write commits or rolls back with the transaction.

mod record;
pub(crate) mod scan;

use isochrone_catalog::Names;
use isochrone_catalog::rows::check_room;
use isochrone_catalog::topics::COLUMNS;
use isochrone_gateway::database::Database;
use isochrone_gateway::kafka_resources::Resources;
use isochrone_gateway::topics::{sql_error, topic_named};
use isochrone_plan::bind::log_functions::{CONSUME, PUBLISH};
use isochrone_topics::offsets::{self, Offset};
use isochrone_topics::{Code, Topic};
use isochrone_types::{Datum, Error, SqlState, Type};

use crate::{BATCH_WORK, Exec};

fn required<T>(value: Option<T>, what: &str) -> Result<T, Error> {
    value.ok_or_else(|| Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, format!("the {what} must not be null")))
}

/// Runs one of them. Rows come as an array of records.
pub(crate) async fn call(name: &str, args: &[Datum], x: &mut Exec<'_>) -> Result<Datum, Error> {
    let unsupported = || Error::unsupported(format!("{name} in this place"));
    let (names, session) = x.catalog.names().zip(x.catalog.session()).ok_or_else(unsupported)?;
    if session.is_read_only() {
        let message = format!("cannot execute {name}() in a read-only transaction");
        return Err(Error::new(SqlState::READ_ONLY_SQL_TRANSACTION, message));
    }
    let (topics, role) = (Database::of(names).topics()?, session.role());
    let topic = topic_named(
        names,
        required(args[0].as_str(), "topic")?,
        role,
        if name == PUBLISH { "a" } else { "r" },
    )?;
    let partition = |at: usize| args.get(at).and_then(Datum::as_i64).map(|number| number as i32);
    if name == PUBLISH {
        check_room(&**x.store)?;
        let record = record::of(&args[1], &args[2], args.get(3))?;
        return topics
            .publish(&mut *x.txn, &topic, partition(4), record)
            .map(|()| Datum::text(""))
            .map_err(sql_error);
    }
    let group = required(args[1].as_str(), "group")?;
    x.txn.observe().await;
    topics
        .take_group(&mut *x.txn, &Resources::of(&names.snapshot).caller(role), group)
        .await
        .map_err(sql_error)?;
    if name == CONSUME {
        let limit = usize::try_from(required(args[2].as_i64(), "number of records")?);
        let limit =
            limit.map_err(|_| Error::invalid_parameter("the number of records must not be negative"))?;
        return consume(names, &topic, group, limit, x).await;
    }
    let (number, next) = (required(partition(2), "partition")?, required(args[3].as_i64(), "offset")?);
    let end = topics.partition(&topic, number).map_err(sql_error)?.latest().await.map_err(sql_error)?.end;
    if !(0..=end).contains(&next) {
        return Err(Error::invalid_parameter(format!(
            "the offset must lie from 0 to {end}, the end of the partition"
        )));
    }
    let offset = Offset { next, ..Offset::default() };
    offsets::put(&mut *x.txn, group, (topic.id, number), Some(&offset))
        .map(|()| Datum::text(""))
        .map_err(sql_error)
}

/// It reads up to the transaction's snapshot, so that the rows which were written with a record are visible too.
async fn consume(
    names: &Names,
    topic: &Topic,
    group: &str,
    limit: usize,
    x: &mut Exec<'_>,
) -> Result<Datum, Error> {
    let stored = offsets::of_group(&mut *x.txn, topic, group).await.map_err(sql_error)?;
    let (ts, settings) = (x.txn.read_ts(), x.eval.settings);
    let fields: isochrone_types::containers::record::Fields =
        COLUMNS.iter().map(|(name, ty)| ((*name).into(), *ty)).collect();
    let (mut rows, mut memory) = (Vec::new(), settings.memory.account());
    // Each call begins at another partition, so that none starves.
    let first = (names.db.env().random.next_u64() % topic.partitions as u64) as i32;
    for number in (first..topic.partitions).chain(0..first) {
        if rows.len() == limit {
            break;
        }
        let partition = Database::of(names).topics()?.partition(topic, number).map_err(sql_error)?;
        let from = |log: &isochrone_topics::Log| {
            stored.get(&number).map_or(log.start, |offset| offset.next)..log.end
        };
        let mut cursor = partition.cursor(ts, from).await.map_err(sql_error)?;
        let explain = |error: isochrone_topics::Error| match error.code() {
            Some(Code::OFFSET_OUT_OF_RANGE) => sql_error(error)
                .with_detail(format!("Group \"{group}\" has not read them from partition {number}."))
                .with_hint("To go on without them, call isochrone.commit_offset()."),
            _ => sql_error(error),
        };
        let before = cursor.position();
        while rows.len() < limit
            && let Some(placed) = cursor.next().await.map_err(explain)?
        {
            let row = record::row(number, &placed, 0..COLUMNS.len(), settings)?;
            memory.grow(row.iter().map(Datum::memory_bytes).sum::<usize>() + 128)?;
            rows.push(isochrone_types::containers::record::construct(fields.clone(), row, settings)?);
            settings.interrupt.check()?;
        }
        if cursor.position() != before {
            let offset = Offset { next: cursor.position(), ..Offset::default() };
            offsets::put(&mut *x.txn, group, (topic.id, number), Some(&offset)).map_err(sql_error)?;
        }
        x.pause(BATCH_WORK).await?;
    }
    Ok(Datum::array(Type::Record, rows))
}
