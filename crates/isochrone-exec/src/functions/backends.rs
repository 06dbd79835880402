//! The functions that signal another session or ask what it waits for, at whichever node it is.

use std::time::Duration;

use isochrone_catalog::Names;
use isochrone_catalog::waiting::BackendCall;
use isochrone_gateway::database::Database;
use isochrone_gateway::sessions::Signal;
use isochrone_gateway::{sessions, waits};
use isochrone_sched::{Activity, SessionEntry, Wait};
use isochrone_types::{Datum, Error, SqlState, Type};

/// How often `pg_terminate_backend` looks whether the session is gone.
const TERMINATE_POLL: Duration = Duration::from_millis(10);

/// `client` is the calling session.
pub(crate) async fn call(
    call: BackendCall,
    args: &[Datum],
    names: &Names,
    client: &Activity,
) -> Result<Datum, Error> {
    let (Some(&Datum::Int4(pid)), false) = (args.first(), args.iter().any(Datum::is_null)) else {
        return Ok(Datum::Null);
    };
    let array = |pids: Vec<i32>| Datum::array(Type::Int4, pids.into_iter().map(Datum::Int4).collect());
    Ok(match (call, args.get(1)) {
        (BackendCall::Cancel, _) => Datum::Bool(signal(pid, Signal::Cancel, names, client).await?.is_some()),
        (BackendCall::Terminate, timeout_ms) => {
            let negative =
                |_| Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "\"timeout\" must not be negative");
            let timeout_ms =
                u64::try_from(timeout_ms.and_then(Datum::as_i64).unwrap_or(0)).map_err(negative)?;
            Datum::Bool(match signal(pid, Signal::Terminate, names, client).await? {
                Some(session) => timeout_ms == 0 || ends_within(&session, timeout_ms, names, client).await,
                None => false,
            })
        }
        (BackendCall::BlockingPids, _) => array(waits::blockers(Database::of(names), pid, client).await),
        // No transaction waits for a safe snapshot: a reader's snapshot is safe from the start.
        (BackendCall::SafeSnapshotBlockingPids, _) => array(Vec::new()),
        (BackendCall::IsBlocked, Some(Datum::Array(among))) => {
            if among.items.iter().any(Datum::is_null) {
                return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "array must not contain nulls"));
            }
            let blockers = waits::blockers(Database::of(names), pid, client).await;
            Datum::Bool(
                among.items.iter().any(|pid| matches!(pid, Datum::Int4(pid) if blockers.contains(pid))),
            )
        }
        (BackendCall::IsBlocked, _) => {
            return Err(Error::internal("the second argument is an array of pids"));
        }
    })
}

/// The session that got the signal. Without one, the client is warned. 42501 if the current role may not
/// signal it.
async fn signal(
    pid: i32,
    signal: Signal,
    names: &Names,
    client: &Activity,
) -> Result<Option<SessionEntry>, Error> {
    let reached = match sessions::find(Database::of(names), pid).await {
        Ok(Some(session)) => {
            names.require_signal(session.role)?;
            sessions::signal(Database::of(names), &session, signal).await.map(|hit| hit.then_some(session))
        }
        none => none,
    };
    match &reached {
        Ok(Some(_)) => {}
        Ok(None) => client.warn(format!("PID {pid} is not a PostgreSQL backend process")),
        Err(missing) => client.warn(format!("could not send signal to process {pid}: {missing}")),
    }
    Ok(reached.ok().flatten())
}

async fn ends_within(session: &SessionEntry, timeout_ms: u64, names: &Names, client: &Activity) -> bool {
    let (db, pid, _wait) = (Database::of(names), session.pid, client.waits_for(Wait::Sleep));
    let ended = async {
        db.sessions().ended.until(|| db.sessions().get(pid).is_none()).await;
        // Other gateways do not announce the end of a session.
        while !matches!(sessions::find(db, pid).await, Ok(None)) {
            db.timer().sleep(TERMINATE_POLL).await;
        }
    };
    tokio::select! {
        biased;
        () = ended => true,
        () = db.timer().sleep(Duration::from_millis(timeout_ms.min(u32::MAX.into()))) => {
            client.warn(format!("backend with PID {pid} did not terminate within {timeout_ms} milliseconds"));
            false
        }
    }
}
