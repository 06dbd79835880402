//! What a session lends to an execution.

use isochrone_txn::kv::KvTxn;

use super::Session;
use crate::references::Deferred;

impl Session {
    pub(crate) fn lent(&self) -> &(dyn KvTxn + 'static) {
        &*self.txn.as_ref().expect("no transaction ends while a plan runs").kv
    }

    pub(crate) fn lent_mut(&mut self) -> (&mut (dyn KvTxn + 'static), &mut Deferred) {
        let txn = self.transaction();
        (&mut *txn.kv, &mut txn.ddl.deferred)
    }
}
