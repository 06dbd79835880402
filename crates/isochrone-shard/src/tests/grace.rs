//! The grace period of a new leader (LR1 to LR3).

use std::task::Poll;
use std::time::Duration;

use isochrone_base::{INIT_TERM, Key, KeyRange, NodeId, ShardId, Timestamp, TxnId};

use super::harness::*;
use crate::Config;
use crate::api::*;
use crate::locks::{GracePeriod, Owner};

const HERE: NodeId = NodeId(1);

fn world() -> World {
    let w = World::in_cluster(Config::default());
    w.client.set_reclaims(true);
    w
}

fn ask<'a>(w: &'a World, txn: u128, gateway: NodeId, key: &'a [u8]) -> BoxFuture<'a, Result<Locked, Error>> {
    let owner = Owner { txn: TxnId(txn), gateway };
    w.client.lock_for(owner, key, LockMode::Update, Timestamp::MAX, Duration::from_secs(1))
}

fn period(w: &World) -> GracePeriod {
    now(w.client.take_grace_periods(1)).pop().unwrap()
}

#[test]
fn every_kind_of_request_waits_for_the_last_grace_period() {
    let mut w = world();
    w.new_term(LEFT, &[]);
    let earlier = period(&w);
    w.new_term(LEFT, &[]);
    earlier.end();
    let (keys, range) = ([Key::from("b"), Key::from("c")], KeyRange::prefix(b"d"));
    let mut one = w.client.lock(TxnId(1), b"a", LockMode::Update, w.now(), Duration::ZERO);
    let mut many = w.client.lock_many(TxnId(2), &keys, LockMode::Update, w.now(), false);
    let mut listed = w.client.lock_and_list(TxnId(3), b"d1", &range);
    assert!(poll(&mut one).is_pending() && poll(&mut many).is_pending() && poll(&mut listed).is_pending());
    assert_eq!(w.client.locks().list(), []);
    let written = w.put(4, "e", "x");
    assert_eq!(w.get(5, "e", written), Ok(Some("x".into())), "commits and reads do not wait");
    period(&w).end();
    assert!(now(one).is_ok() && now(many).is_ok() && now(listed).is_ok());
    assert_eq!(w.client.locks().list().len(), 4);
}

#[test]
fn a_split_needs_a_grace_period_only_if_the_locks_may_be_elsewhere() {
    for (is_in_grace, elections, waits) in [(false, 1, false), (false, 2, true), (true, 1, true)] {
        let (mut w, right) = (world(), ShardId(3));
        if is_in_grace {
            w.new_term(LEFT, &[]);
        }
        assert_eq!(now(w.client.split(b"f", right)), Ok(true));
        w.log.state().terms.insert(right, INIT_TERM + elections - 1);
        w.new_term(right, &[]);
        assert_eq!(poll(&mut ask(&w, 1, HERE, b"g")).is_pending(), waits, "{is_in_grace}, {elections}");
    }
}

#[test]
fn a_right_half_that_another_node_leads_leaves_only_own_locks() {
    for is_in_grace in [false, true] {
        let (mut w, right) = (world(), ShardId(3));
        now(ask(&w, 1, HERE, b"g")).unwrap();
        now(ask(&w, 2, OTHER, b"h")).unwrap();
        if is_in_grace {
            w.new_term(LEFT, &[]);
        }
        assert_eq!(now(w.client.split(b"f", right)), Ok(true));
        assert_eq!(w.client.locks().list().len(), 2);
        w.shards.follow(right, Some(OTHER));
        now(w.client.tick()).unwrap();
        assert_eq!(w.client.locks().list().len(), 1, "{is_in_grace}");
    }
}

#[test]
fn a_left_half_admits_no_lock_on_the_keys_that_it_has_lost() {
    let w = world();
    let left = w.shards.get(LEFT).unwrap();
    assert_eq!(left.admits_locks(&left.lock(), b"g"), Ok(true));
    assert_eq!(now(w.client.split(b"f", ShardId(3))), Ok(true));
    assert_eq!(left.admits_locks(&left.lock(), b"a"), Ok(true));
    assert!(matches!(left.admits_locks(&left.lock(), b"g"), Err(Error::NotServed(_))));
}

#[test]
fn a_former_leader_exports_its_own_locks_and_grants_no_more() {
    let w = world();
    now(ask(&w, 1, HERE, b"a")).unwrap();
    now(ask(&w, 2, OTHER, b"b")).unwrap();
    let mut waiter = ask(&w, 3, HERE, b"b");
    assert!(poll(&mut waiter).is_pending());
    let exported = || Vec::from_iter(w.client.export_locks(&KeyRange::all()).into_iter().map(|l| l.key));
    assert_eq!(exported(), [Key::from("a")]);
    assert!(matches!(poll(&mut waiter), Poll::Ready(Err(Error::NotServed(_)))));
    w.shards.follow(LEFT, Some(OTHER));
    now(w.client.tick()).unwrap();
    assert_eq!((exported(), w.client.locks().list().len()), (vec![Key::from("a")], 1));
}

#[test]
fn the_lock_of_an_edit_is_not_copied() {
    let w = world();
    now(ask(&w, 1, OTHER, b"a")).unwrap();
    w.hold();
    let piece = one(2, &[("b", "")], None, w.now());
    let mut edit: BoxFuture<'_, _> = Box::pin(w.client.commit_edit(piece, LockMode::Update, |_| Some(None)));
    assert!(poll(&mut edit).is_pending() && w.client.locks().holds(TxnId(2), b"b"));
    let copied = w.client.transaction_locks(&KeyRange::all());
    assert_eq!(Vec::from_iter(copied.into_iter().map(|l| l.key)), [Key::from("a")]);
}
