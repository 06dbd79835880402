//! Which entries are deferred, and what ends that (S8).

use std::task::Poll;
use std::time::Duration;

use isochrone_base::TxnId;

use super::harness::*;
use crate::Config;
use crate::api::*;

/// Both pieces of a transaction are prepared, at its candidate; from now on the log holds what is proposed.
fn prepared(w: &World, mode: Mode) -> (Piece, Piece) {
    let (a, z) = pair(1, w.now(), mode);
    assert_eq!([w.prepare(&a), w.prepare(&z)], [(); 2].map(|()| Prepared::At(a.candidate)));
    w.hold();
    (a, z)
}

/// Is the entry of this request left lying? Then it is applied.
fn lies<T>(w: &World, mut request: BoxFuture<'_, Result<T, Error>>) -> bool {
    assert!(poll(&mut request).is_pending());
    let deferred = std::mem::take(&mut w.log.state().deferred);
    w.land_all();
    assert!(matches!(poll(&mut request), Poll::Ready(Ok(_))));
    deferred
}

#[test]
fn only_what_follows_an_answer_is_deferred() {
    let rounds = |w: World, mode, decision: fn(&Piece) -> Decision| {
        let (a, z) = prepared(&w, mode);
        [
            lies(&w, w.client.decide(id(&a, 0), decision(&a))),
            lies(&w, w.client.resolve(id(&z, 1), decision(&a))),
            lies(&w, w.client.acked(id(&a, 0))),
        ]
    };
    let at_candidate = |p: &Piece| Decision::Commit(p.candidate);
    let pushed = |p: &Piece| Decision::Commit(p.candidate.next());
    assert_eq!(rounds(World::new(), Mode::AtMax, pushed), [true; 3]);
    assert_eq!(rounds(World::new(), Mode::AtCandidate, at_candidate), [true; 3]);
    assert_eq!(
        rounds(World::new(), Mode::AtCandidate, pushed),
        [false, false, true],
        "R15: the client waits"
    );
    assert_eq!(rounds(World::new(), Mode::AtMax, |_| Decision::Abort), [false, false, true]);
    assert_eq!(rounds(World::in_cluster(Config::default()), Mode::AtMax, at_candidate), [true; 3]);
}

#[test]
fn a_decision_that_another_node_may_wait_for_is_not_deferred() {
    let w = World::in_cluster(Config::default());
    let (a, _) = prepared(&w, Mode::AtMax);
    w.shards.follow(RIGHT, Some(OTHER));
    assert!(!lies(&w, w.client.decide(id(&a, 0), Decision::Commit(a.candidate))));
}

#[test]
fn a_reader_hurries_both_rounds() {
    let w = World::new();
    let ts = w.now().plus_micros(1_000);
    assert_eq!(w.get(2, "y", ts), Ok(None));
    let (a, z) = prepared(&w, Mode::AtMax);
    let decision = Decision::Commit(a.candidate);
    let mut decide = w.client.decide(id(&a, 0), decision);
    assert!(poll(&mut decide).is_pending() && w.log.state().deferred);
    let mut read = w.client.get(as_of(2, ts), b"z");
    assert!(poll(&mut read).is_pending() && !w.log.state().deferred);
    w.land_all();
    assert!(!lies(&w, w.client.resolve(id(&z, 1), decision)), "it still waits");
    assert!(matches!(poll(&mut read), Poll::Ready(Ok(Some(_)))));
    assert!(lies(&w, w.client.acked(id(&a, 0))));
}

#[test]
fn time_and_a_dropped_request_end_it() {
    let w = World::with(config(), true);
    let (a, _) = prepared(&w, Mode::AtMax);
    assert!(!lies(&w, w.client.decide(id(&a, 0), Decision::Commit(a.candidate))));

    let w = World::new();
    let (a, _) = prepared(&w, Mode::AtMax);
    let mut decide = w.client.decide(id(&a, 0), Decision::Commit(a.candidate));
    assert!(poll(&mut decide).is_pending() && w.log.state().deferred);
    drop(decide);
    assert!(!w.log.state().deferred);
}

/// Its locks are free by then, and its prepares still stand.
#[test]
fn nowait_is_not_refused_for_a_commit_that_was_answered() {
    let w = World::new();
    let before = w.now();
    prepared(&w, Mode::AtMax);
    let lock = |ts| now(w.client.lock(TxnId(2), b"z", LockMode::Update, ts, Duration::ZERO));
    assert_eq!(lock(before), Err(Error::LockTimeout(Duration::ZERO)));
    assert_eq!(lock(w.now()), Ok(Locked { waited: true }));
}
