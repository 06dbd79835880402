//! Global leases: the invariants GR8 to GR11.

use super::*;
use crate::reads::grants::{GLOBAL_LEASE, LIMIT_AHEAD};

impl Pair {
    fn renew(&self) -> Option<Timestamp> {
        let pending = self.r.follower.shards.get(LEFT).unwrap().request_global_lease();
        let grant = self.w.shards.grant(OTHER, &pending.request, true)?;
        pending.accept(grant.clone());
        let Grant::Lease { upto, .. } = grant else { panic!("{grant:?}") };
        Some(upto)
    }

    /// The follower holds a global lease, and the read limit has fallen behind.
    fn global() -> (Pair, Timestamp) {
        let p = Pair::for_leases();
        assert_eq!(p.renew(), None, "the log has no lease limit yet");
        p.pass_and_tick(Duration::ZERO);
        p.w.pass(1_000);
        let upto = p.renew().unwrap();
        (p, upto)
    }

    fn pass_and_tick(&self, time: Duration) {
        self.w.pass(time.as_millis() as u64);
        now(self.w.client.tick()).unwrap();
    }

    /// The follower reads, and gives the timestamp.
    fn read_now(&self) -> Timestamp {
        let who = self.present();
        assert_eq!((self.read(who, B), self.read(who, ELSEWHERE)), (old(), Some("none".into())));
        who.ts
    }
}

#[test]
fn gr8_a_global_lease_lies_below_the_limit_and_covers_the_whole_window() {
    let test = || {
        let (p, upto) = Pair::global();
        let reaching = |uncertain_to| ReadAs { uncertain_to, ..p.present() };
        assert_eq!((p.read(reaching(upto), B), p.read(reaching(upto.next()), B)), (old(), None));
    };
    assert_finds("global-lease-above-the-limit", test);
    assert_finds("global-lease-ignores-the-window", test);
}

#[test]
fn gr5_a_write_waits_for_a_silent_global_holder_for_one_lease() {
    let (p, upto) = Pair::global();
    let mut write = p.begin_write(2);
    assert!(poll(&mut write).is_pending());
    assert_eq!(p.renew(), None);
    p.pass_and_tick(GLOBAL_LEASE);
    assert!(committed(&mut write) > upto);
    assert_eq!(p.read(p.present(), B), None);
}

#[test]
fn gr9_a_new_leader_waits_for_the_lease_limit() {
    assert_finds("successor-ignores-global-leases", || {
        let (mut p, upto) = Pair::global();
        p.w.new_term(LEFT, &[]);
        let mut write = p.begin_write(2);
        assert!(poll(&mut write).is_pending());
        p.read_now();
        p.pass_and_tick(LIMIT_AHEAD);
        assert!(committed(&mut write) > upto);
    });
}

#[test]
fn gr9_a_piece_that_was_staged_earlier_waits_too() {
    assert_finds("fix-ignores-global-leases", || {
        let (mut p, _) = Pair::global();
        let (all, pieces) = staged(2, &[&[(B, "new")]], p.w.now());
        let read = p.read_now();
        let mut staging = p.w.client.prepare(all[0].clone());
        assert!(poll(&mut staging).is_pending());
        p.return_lease();
        assert_eq!(poll(&mut staging), Poll::Ready(Ok(Prepared::Staged)));
        drop(staging);
        p.w.new_term(LEFT, &[]);
        let fix = Fix { id: id(&all[0], 0), candidate: all[0].candidate, max_ts: Timestamp::MAX, pieces };
        let mut fixing = p.w.client.fix(fix);
        assert!(poll(&mut fixing).is_pending());
        p.pass_and_tick(LIMIT_AHEAD);
        assert!(matches!(poll(&mut fixing), Poll::Ready(Ok(Prepared::At(at))) if at > read));
    });
}

#[test]
fn gr10_whoever_gets_the_keys_writes_at_once_and_above_the_leased_reads() {
    let moved = |is_split: bool| {
        let (mut p, _) = Pair::global();
        let read = p.read_now();
        let mut step: BoxFuture<'_, _> = match is_split {
            true => Box::pin(async { p.w.client.split(B.as_bytes(), ShardId(3)).await.map(drop) }),
            false => Box::pin(p.w.client.hand_over(LEFT)),
        };
        assert!(poll(&mut step).is_pending());
        p.return_lease();
        assert_eq!(poll(&mut step), Poll::Ready(Ok(())));
        drop(step);
        p.w.new_term(if is_split { ShardId(3) } else { LEFT }, &[]);
        assert!(committed(&mut p.begin_write(2)) > read);
    };
    assert_finds("split-forgets-global-reads", || moved(true));
    moved(false);
}

#[test]
fn gr11_a_validation_at_the_holder_binds_the_next_writer() {
    assert_finds("leased-validation-not-remembered", || {
        let (p, upto) = Pair::global();
        let validate = |seen, ts| {
            let spans = [ReadSpan { range: KeyRange::point(B.as_bytes()), seen }];
            p.r.client.validate_here(isochrone_base::TxnId(9), &spans, ts)
        };
        let read = p.read_now();
        assert!(matches!(validate(Timestamp(1), read), Some(Err(Error::Conflict(_)))));
        let commit = read.plus_micros(100_000);
        assert_eq!((validate(read, commit), validate(read, upto.next())), (Some(Ok(())), None));
        let mut write = p.begin_write(2);
        assert!(poll(&mut write).is_pending());
        p.return_lease();
        assert!(committed(&mut write) > commit);
        assert_eq!(validate(read, commit), None);
    });
}
