//! A fragment arrives as it was sent, and no damage to its bytes makes the reader panic.

use isochrone_base::memory::Budget;
use isochrone_base::{Bytes, Timestamp};
use isochrone_plan::batch::Batch;
use isochrone_plan::node::NodeOp;
use isochrone_types::{Datum, Settings};

use super::fragment::Fragment;
use super::messages::{self, Request};
use super::{Tables, codec};
use crate::operators::join::JoinTable;
use crate::tests::Db;

async fn encoded(sql: &str) -> Bytes {
    let mut db = Db::script(
        "CREATE TABLE sale (id int PRIMARY KEY, shop int, n numeric, note text, tags int[]);
         CREATE TABLE shop (name text PRIMARY KEY, id int)",
    )
    .await;
    db.estimate("sale", 100_000);
    db.estimate("shop", 10);
    db.with_exec(sql, |root, x| {
        let mut tables = Tables::new();
        for node in std::iter::successors(Some(root), |node| node.inputs().first().copied()) {
            if let NodeOp::HashJoin { right, right_keys, .. } = &node.op {
                let rows = Batch::from_columns(vec![vec![Datum::Int4(7)]; right.cols.len()], 1);
                tables.insert(node.id, JoinTable::new(rows, right_keys, &x.cx()).unwrap().into());
            }
        }
        let fragment = Fragment::of(root.inputs()[0], Some(root), &tables, x).unwrap();
        assert!(fragment.partial_step().is_some(), "{sql}");
        codec::encode(&fragment).unwrap()
    })
}

#[tokio::test]
async fn fragments_arrive_whole_or_not_at_all() {
    let decode = |bytes| codec::decode(bytes, Settings::default(), Budget::unlimited().account());
    for sql in [
        "SELECT shop % 2, sum(n) FILTER (WHERE note LIKE 'a%') FROM sale JOIN shop ON shop.id = shop GROUP BY 1",
        "SELECT max(CASE WHEN n IS NULL OR shop = ANY (tags) THEN tags[1] ELSE coalesce(shop, 1) END) FROM sale",
    ] {
        let bytes = encoded(sql).await;
        assert_eq!(codec::encode(&decode(bytes.clone()).unwrap()), Some(bytes.clone()), "{sql}");
        for at in 0..bytes.len() {
            assert!(decode(bytes.slice(..at)).is_none(), "{sql}: cut at {at}");
            for mask in [1, 2, 0x10, 0x80, 0xff] {
                let mut damaged = bytes.to_vec();
                damaged[at] ^= mask;
                decode(damaged.into());
            }
        }
    }
}

#[test]
fn a_message_of_another_release_is_refused() {
    let message = messages::encode(Timestamp(5), &Request::Release { fragment: 9 }).unwrap();
    assert!(matches!(
        messages::decode(message.clone()),
        Some((Timestamp(5), Request::Release { fragment: 9 }))
    ));
    let mut other = message.to_vec();
    other[3] ^= 1;
    assert!(messages::decode::<Request>(other.into()).is_none());
    assert!((0..message.len()).all(|at| messages::decode::<Request>(message.slice(..at)).is_none()));
}
