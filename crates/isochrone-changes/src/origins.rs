//! The functions `pg_replication_origin_*`. They are for superusers, and no rollback undoes them.

use std::sync::atomic::Ordering::Relaxed;

use isochrone_base::sync::lock;
use isochrone_base::{keyspace, version};
use isochrone_gateway::subscription::{Subscription, origins};
use isochrone_jobs::claims::Claim;
use isochrone_jobs::state;
use isochrone_log::lsn::{Lsn, lsn_datum, lsn_of};
use isochrone_log::origins::{Origin, SessionOrigin};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, SqlState, upgrade};

use crate::Consumer;

/// Origins of a cluster, and bytes of a name.
const ORIGINS_MAX: usize = 1_000;
const NAME_BYTES_MAX: usize = 512;

fn wrong_state(message: &str) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

/// Runs the function whose name ends with `verb`. No argument is NULL.
pub(crate) async fn call(consumer: &Consumer, verb: &str, args: &[Datum]) -> Result<Datum, Error> {
    let (store, own) = (&**consumer.db.store(), &consumer.shared.slots.origin);
    consumer.names.require_attribute("superuser", "use replication origins")?;
    if !store.has_version(version::JOURNALS) {
        return Err(upgrade::unsupported("a replication origin"));
    }
    let own_name = lock(own).as_ref().map(|own| own.origin.name.clone());
    let place = |remote, time| {
        lock(own).iter_mut().for_each(|own| (own.origin.remote, own.origin.time) = (remote, time))
    };
    match (verb, &own_name, args) {
        ("session_is_setup", ..) => return Ok(Datum::Bool(own_name.is_some())),
        ("session_reset" | "session_progress" | "xact_setup", None, _) => {
            return Err(wrong_state("no replication origin is configured"));
        }
        ("session_setup", Some(_), _) => {
            return Err(wrong_state("cannot setup replication origin when one is already setup"));
        }
        ("session_reset", ..) => *lock(own) = None,
        ("session_progress", Some(name), _) => return by_name(consumer, "progress", name, None).await,
        ("xact_setup", _, [lsn, Datum::Timestamptz(time)]) => place(lsn_of(lsn).unwrap_or_default(), *time),
        ("xact_reset", ..) => place(Lsn::MIN, 0),
        _ => {
            return by_name(
                consumer,
                verb,
                args[0].as_str().unwrap_or_default(),
                args.get(1).and_then(lsn_of),
            )
            .await;
        }
    }
    Ok("".into())
}

async fn by_name(consumer: &Consumer, verb: &str, name: &str, lsn: Option<Lsn>) -> Result<Datum, Error> {
    let (db, store) = (&consumer.db, &**consumer.db.store());
    let (all, what) = (origins(store).await?, format!("replication origin \"{name}\""));
    consumer.shared.slots.changed.store(true, Relaxed);
    let origin = match (verb, all.iter().find(|origin| origin.name == name)) {
        ("oid", found) => return Ok(found.map_or(Datum::Null, |origin| Datum::Oid(origin.id))),
        ("create", _) => return create(consumer, name, all.len()).await,
        (_, None) => return Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("{what} does not exist"))),
        ("progress", Some(origin)) => {
            return Ok(if origin.remote == Lsn::MIN { Datum::Null } else { lsn_datum(origin.remote) });
        }
        (_, Some(origin)) => Origin { remote: lsn.unwrap_or_default(), time: 0, ..origin.clone() },
    };
    let subscription = Subscription::all(store).await?.into_iter().find(|s| s.origin().name == name);
    let key = subscription.as_ref().map_or(origin.key(), Subscription::key);
    let claim = Claim::take(db.jobs(), &key, consumer.shared.pid, &what).await?;
    match (verb, subscription) {
        ("advance", Some(old)) => {
            old.change(store, |now| Subscription { position: origin.remote.0, ..now }).await?
        }
        (_, Some(_)) => {
            return Err(Error::new(SqlState::OBJECT_IN_USE, format!("{what} belongs to a subscription")));
        }
        ("advance", None) => state::update(store, &key, |row| Ok(row.map(|_| origin.encode()))).await?,
        ("drop", None) => state::update(store, &key, |_| Ok(None)).await?,
        _ => *lock(&consumer.shared.slots.origin) = Some(SessionOrigin { origin, claim: Some(claim) }),
    }
    Ok("".into())
}

async fn create(consumer: &Consumer, name: &str, others: usize) -> Result<Datum, Error> {
    let store = &**consumer.db.store();
    if name.starts_with("pg_") {
        return Err(Error::new(
            SqlState::RESERVED_NAME,
            format!("replication origin name \"{name}\" is reserved"),
        ));
    } else if others >= ORIGINS_MAX || name.len() > NAME_BYTES_MAX {
        let message =
            format!("there can be {ORIGINS_MAX} replication origins, with names of {NAME_BYTES_MAX} bytes");
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let made =
        store.add_counter([&keyspace::COUNTER[..], b"replication"].concat(), 1).await.map_err(kv_error)?;
    let origin = Origin { name: name.to_owned(), id: (made + 1) as u32, ..Origin::default() };
    let exists =
        || Error::new(SqlState::UNIQUE_VIOLATION, format!("replication origin \"{name}\" already exists"));
    state::update(store, &origin.key(), |row| row.map_or(Ok(Some(origin.encode())), |_| Err(exists())))
        .await?;
    Ok(Datum::Oid(origin.id))
}
