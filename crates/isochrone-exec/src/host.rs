//! The transaction of an execution. A plan that calls routines is lent its whole session, which runs their statements.

use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use isochrone_catalog::call::Call;
use isochrone_catalog::settings::users::Definer;
use isochrone_catalog::variables::Transition;
use isochrone_changes::Consumer;
use isochrone_kv::{BoxFuture, KvTxn};
use isochrone_plan::Plan;
use isochrone_types::{Datum, Error, Type};

use crate::constraints::checks::Deferred;
use crate::constraints::link_locks::LinkLocks;
use crate::triggers::firing::Firing;

/// What the plans that run inside each other know of one another.
#[derive(Default)]
pub struct Running {
    /// Oids of the tables that inner statements have written, since an outer one last asked.
    pub written: BTreeSet<u32>,
    /// Triggers that are running.
    pub triggers: i32,
    /// The statement only locks its rows: no trigger fires, and a call ends it.
    pub dry_run: bool,
    /// The plans that run, outermost first.
    pub plans: Vec<Arc<Plan>>,
}

/// Takes the rows of a query one by one.
pub type EachRow<'a> = dyn FnMut(&[Datum]) -> Result<(), Error> + Send + 'a;

/// What a plan that calls routines or fires triggers needs of its session.
pub trait HostSession: Send {
    /// The session's transaction.
    fn lent(&self) -> &(dyn KvTxn + 'static);
    /// The session's transaction and its deferred checks.
    fn lent_mut(&mut self) -> (&mut (dyn KvTxn + 'static), &mut Deferred);
    /// The session's transaction and its table locks.
    fn lent_with_locks(&mut self) -> (&mut (dyn KvTxn + 'static), LinkLocks<'_>);
    /// The plans that are running.
    fn running(&mut self) -> &mut Running;
    /// Runs a routine in the session's transaction. `tables` are the transition tables of a trigger.
    fn invoke<'a>(
        &'a mut self,
        call: &'a Call,
        arguments: Vec<Datum>,
        tables: Vec<Arc<Transition>>,
    ) -> BoxFuture<'a, Result<Datum, Error>>;
    /// Runs a query that only reads. Its columns must have these types; without any, they come as text.
    fn read_query<'a>(
        &'a mut self,
        text: &'a str,
        types: Option<&'a [Type]>,
        each: &'a mut EachRow<'_>,
    ) -> BoxFuture<'a, Result<(), Error>>;
    /// Begins an inner statement that reverts rows of the tables with these oids. Gives the session's catalog
    /// and settings as they are once those are locked.
    fn begin_revert(&mut self, tables: BTreeSet<u32>) -> BoxFuture<'_, Result<Consumer, Error>>;

    /// Comes before a wait for anything but rows, and before an effect that a rollback does not undo (NE6).
    fn before_effect(&mut self) -> BoxFuture<'_, Result<(), Error>>;
    /// Queues the firing of a deferred trigger, behind the checks that were deferred so far.
    fn defer(&mut self, firing: Firing) -> Result<(), Error>;
    /// Makes the owner of a table the current role (AU2). Returns what to give [`HostSession::set_definer`]
    /// afterwards. A rollback to a savepoint, or the client's next statement, also restores the role.
    fn act_as_owner(&mut self, oid: u32) -> Definer;
    /// Sets the role that overrides the session's own.
    fn set_definer(&mut self, definer: Definer);
}

/// Dereferences to the transaction.
pub enum Host<'a> {
    /// A transaction, its deferred checks, and its table locks if it belongs to a session.
    Txn(&'a mut (dyn KvTxn + 'static), &'a mut Deferred, Option<LinkLocks<'a>>),
    /// The same, for a routine that cannot wait, not even for its next time slice.
    Detached(&'a mut (dyn KvTxn + 'static), &'a mut Deferred),
    /// A session that has a transaction.
    Session(&'a mut (dyn HostSession + 'static)),
}

impl Host<'_> {
    pub(crate) fn lend(&mut self) -> Host<'_> {
        match self {
            Host::Txn(txn, deferred, locks) => Host::Txn(*txn, deferred, locks.as_mut().map(LinkLocks::lend)),
            Host::Detached(txn, deferred) => Host::Detached(*txn, deferred),
            Host::Session(session) => Host::Session(*session),
        }
    }

    pub(crate) fn session(&mut self) -> Result<&mut (dyn HostSession + 'static), Error> {
        match self {
            Host::Session(session) => Ok(*session),
            _ => Err(Error::unsupported("a routine or a trigger in this place")),
        }
    }

    /// See [`HostSession::before_effect`].
    pub(crate) async fn before_effect(&mut self) -> Result<(), Error> {
        if let Host::Session(session) = self { session.before_effect().await } else { Ok(()) }
    }

    /// The transaction and its table locks.
    pub(crate) fn with_locks(&mut self) -> (&mut (dyn KvTxn + 'static), Option<LinkLocks<'_>>) {
        match self {
            Host::Txn(txn, _, locks) => (*txn, locks.as_mut().map(LinkLocks::lend)),
            Host::Detached(txn, _) => (*txn, None),
            Host::Session(session) => {
                let (txn, locks) = session.lent_with_locks();
                (txn, Some(locks))
            }
        }
    }

    /// The transaction's deferred checks.
    pub(crate) fn deferred(&mut self) -> &mut Deferred {
        match self {
            Host::Txn(_, deferred, _) | Host::Detached(_, deferred) => deferred,
            Host::Session(session) => session.lent_mut().1,
        }
    }
}

impl Deref for Host<'_> {
    type Target = dyn KvTxn;

    fn deref(&self) -> &Self::Target {
        match self {
            Host::Txn(txn, ..) | Host::Detached(txn, _) => *txn,
            Host::Session(session) => session.lent(),
        }
    }
}

impl DerefMut for Host<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut Self::Target {
        match self {
            Host::Txn(txn, ..) | Host::Detached(txn, _) => *txn,
            Host::Session(session) => session.lent_mut().0,
        }
    }
}
