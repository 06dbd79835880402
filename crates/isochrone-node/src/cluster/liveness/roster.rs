//! Tells all gateways of a cluster over several regions in one round trip. The nodes' records cannot be read that
//! quickly, because some renewal is nearly always under way, and a read has to wait for it.
//!
//!     key `N`             empty: leases note their beginning from now on (cluster version 4)
//!     key `N` node id     when the node's last lease began
//!
//! A *roster* is the nodes that a message has reached by their records, and these rows as they were before that. The
//! next message goes to the same nodes while the rows are read again.
//!
//! Invariant LV13: the answers of a roster count only if no lease has begun since it was made. A lease that was over
//! then stays over (LV1), so no other node has one.
//!
//! How it fails: the message is told again, by the records.

use std::time::Duration;

use futures_util::future::{join, try_join_all};
use isochrone_base::codec::put_ts;
use isochrone_base::sync::lock;
use isochrone_base::{Bytes, KeyRange, NodeId, bank, keyspace, version};
use isochrone_kv::placement::Placement;
use isochrone_kv::{Error, KvStore, KvTxn, Lock, ScanOptions, TxnOptions};
use isochrone_net::Lane;

use super::{Liveness, NODES_MAX};

const PREFIX: [u8; 2] = [keyspace::SYSTEM, b'N'];
/// Longest wait for a node of the roster, whose lease may be over. A gateway answers within two seconds.
const ANSWER_WAIT_MAX: Duration = Duration::from_millis(2_500);

/// The keys and values under [`PREFIX`].
type Begins = Vec<(Bytes, Bytes)>;

/// See the module.
#[derive(Clone)]
pub(super) struct Roster {
    pub begins: Begins,
    pub nodes: Vec<NodeId>,
}

/// What has come of telling the roster.
pub(super) enum Attempt {
    /// Every other node with a lease has answered.
    Told(Vec<(NodeId, Bytes)>),
    /// The records have to say who must be told. The rows for the next roster, if there is to be one.
    Failed(Option<Begins>),
}

/// In the transaction that begins a lease. It goes by the first row, since a node hears of an upgrade with a delay.
pub(super) async fn note_begin(txn: &mut dyn KvTxn, node: NodeId) -> Result<(), Error> {
    if txn.get(&PREFIX, Lock::None).await?.is_none() || bank::has("roster-misses-a-new-lease") {
        return Ok(());
    }
    let mut row = Vec::new();
    put_ts(&mut row, txn.read_ts());
    txn.put([&PREFIX[..], &node.0.to_be_bytes()].concat(), Some(row.into()))
}

/// `None`: leases do not note their beginning yet, or there are too many.
async fn read_begins(store: &dyn KvStore) -> Result<Option<Begins>, Error> {
    let mut txn = store.begin(TxnOptions { read_only: true, ..TxnOptions::default() });
    let options = ScanOptions { reverse: false, rows_max: NODES_MAX };
    let page = txn.scan(&KeyRange::prefix(&PREFIX), options).await?;
    if page.rows.is_empty() {
        let mut txn = store.begin(TxnOptions::default());
        txn.put(PREFIX.to_vec(), Some(Bytes::new()))?;
        return txn.commit().await.map(|_| None);
    }
    Ok(page.rest.is_none().then_some(page.rows))
}

impl Liveness {
    /// The first attempt of [`Liveness::tell`].
    pub(super) async fn tell_roster(&self, payload: &Bytes) -> Result<Attempt, Error> {
        let cluster = self.cluster()?;
        if !cluster.version().has(version::REGIONS) || !cluster.spans_regions() {
            return Ok(Attempt::Failed(None));
        }
        let (store, roster) = (cluster.store()?, lock(&self.roster).clone());
        let call = |node: NodeId| async move {
            let answer = self.network.call(node, Lane::Main, payload.clone(), ANSWER_WAIT_MAX).await;
            answer.map(|answer| (node, answer))
        };
        let nodes = roster.as_ref().map(|roster| roster.nodes.clone()).unwrap_or_default();
        let (begins, answers) = join(read_begins(&*store), try_join_all(nodes.into_iter().map(call))).await;
        let begins = begins.inspect_err(|error| tracing::debug!(%error, "the roster was not checked"));
        Ok(match (begins.ok().flatten(), roster, answers) {
            (Some(begins), Some(roster), Ok(answers)) if begins == roster.begins => Attempt::Told(answers),
            (begins, ..) => Attempt::Failed(begins),
        })
    }
}
