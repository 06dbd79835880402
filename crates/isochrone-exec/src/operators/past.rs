//! Runs a part of a statement that reads the past.

use isochrone_gateway::database::Database;
use isochrone_gateway::past::check_rows;
use isochrone_kv::{BoxFuture, KvTxn, Snapshot, TxnOptions};
use isochrone_plan::batch::Batch;
use isochrone_plan::bind::past::PastQuery;
use isochrone_types::{Error, EvalContext};

use crate::constraints::checks::Deferred;
use crate::{Cursor, Exec, ExecContext, Host};

pub(crate) struct PastRun {
    cursor: Cursor,
    /// The mutex only makes it `Sync`, as operators are.
    txn: tokio::sync::Mutex<Box<dyn KvTxn>>,
}

impl PastRun {
    pub fn new(query: &PastQuery, x: &Exec<'_>) -> Box<PastRun> {
        let params = x.state.params.iter().take(query.plan.params().len()).cloned().collect();
        let txn = x.store.begin(TxnOptions { snapshot: Snapshot::At(query.ts), ..TxnOptions::default() });
        Box::new(PastRun {
            cursor: Cursor::new(query.plan.clone(), params, x.activity.account()),
            txn: txn.into(),
        })
    }

    pub fn next<'a>(
        &'a mut self,
        query: &'a PastQuery,
        x: &'a mut Exec<'_>,
    ) -> BoxFuture<'a, Result<Option<Batch>, Error>> {
        Box::pin(async move {
            let mut deferred = Deferred::default();
            let mut context = ExecContext {
                txn: Host::Txn(&mut **self.txn.get_mut(), &mut deferred, None),
                store: x.store,
                catalog: &*query.catalog,
                eval: &EvalContext { settings: &query.settings, ..*x.eval },
                sequences: x.sequences,
                cancel: x.cancel,
                activity: x.activity,
            };
            let batch = self.cursor.next_batch(&mut context).await?;
            // After each batch, because the statement may not ask for another (PT2).
            if let Some(names) = query.catalog.names() {
                check_rows(Database::of(names), query.ts, &names.snapshot, query.plan.tables()).await?;
            }
            Ok(batch)
        })
    }
}
