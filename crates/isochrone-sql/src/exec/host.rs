//! The transaction of an execution. A plan that calls routines is lent its whole session, which runs their statements.

use std::ops::{Deref, DerefMut};

use isochrone_kv::KvTxn;
use isochrone_types::Error;

use crate::exec::checks::Deferred;
use crate::session::Session;

/// Dereferences to the transaction.
pub enum Host<'a> {
    /// A transaction and its deferred checks.
    Txn(&'a mut (dyn KvTxn + 'static), &'a mut Deferred),
    /// The same, for a routine that cannot wait, not even for its next turn.
    Detached(&'a mut (dyn KvTxn + 'static), &'a mut Deferred),
    /// A session that has a transaction.
    Session(&'a mut Session),
}

impl Host<'_> {
    pub(super) fn lend(&mut self) -> Host<'_> {
        match self {
            Host::Txn(txn, deferred) => Host::Txn(*txn, deferred),
            Host::Detached(txn, deferred) => Host::Detached(*txn, deferred),
            Host::Session(session) => Host::Session(session),
        }
    }

    pub(super) fn session(&mut self) -> Result<&mut Session, Error> {
        match self {
            Host::Session(session) => Ok(session),
            _ => Err(Error::unsupported("a routine or a trigger in this place")),
        }
    }

    /// The transaction's deferred checks.
    pub(super) fn deferred(&mut self) -> &mut Deferred {
        match self {
            Host::Txn(_, deferred) | Host::Detached(_, deferred) => deferred,
            Host::Session(session) => session.lent_mut().1,
        }
    }
}

impl Deref for Host<'_> {
    type Target = dyn KvTxn;

    fn deref(&self) -> &Self::Target {
        match self {
            Host::Txn(txn, _) | Host::Detached(txn, _) => *txn,
            Host::Session(session) => session.lent(),
        }
    }
}

impl DerefMut for Host<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut Self::Target {
        match self {
            Host::Txn(txn, _) | Host::Detached(txn, _) => *txn,
            Host::Session(session) => session.lent_mut().0,
        }
    }
}
