//! Snapshot grants and read leases: the invariants GR1 to GR7 of [`crate::reads::grants`].

mod global;

use std::task::Poll;
use std::time::Duration;

use isochrone_base::bank::assert_finds;
use isochrone_base::{Key, KeyRange, ShardId, Timestamp};
use isochrone_env::Clock;
use isochrone_kv::ScanOptions;

use super::follower::Replica;
use super::harness::*;
use super::staging::staged;
use crate::api::*;
use crate::lifecycle::merge::{MergeId, MergeStep};
use crate::reads::grants::{Grant, PendingGrant, READ_LEASE_MAX, Revocation};
use crate::{Admin, Config};

/// Rows of table 100, and one of table 101. All lie in the left shard.
const A: &str = "\x01\0\0\0d\0\0\0\0a";
const B: &str = "\x01\0\0\0d\0\0\0\0b";
const C: &str = "\x01\0\0\0d\0\0\0\0c";
const ELSEWHERE: &str = "\x01\0\0\0e\0\0\0\0a";
const LEASE_MS: u64 = READ_LEASE_MAX.as_millis() as u64;

/// A leader and a follower with one clock. The follower begins with the rows `A`, `B` and `C`.
struct Pair {
    w: World,
    r: Replica,
}

impl Pair {
    fn with(config: Config) -> Pair {
        let w = World::in_cluster(Config { serve_wait_max: Duration::from_secs(5), ..config });
        w.commit1(&one(1, &[(A, "old"), (B, "old"), (C, "old")], None, w.now()));
        let pair = Pair { r: Pair::follower(&w, 1), w };
        pair.renew_group_lease(720);
        pair
    }

    /// No index earns a lease.
    fn for_snapshots() -> Pair {
        Pair::with(Config { read_lease_reads: u32::MAX, ..config() })
    }

    /// The first read earns a lease.
    fn for_leases() -> Pair {
        Pair::with(Config { read_lease_after: Duration::ZERO, read_lease_reads: 1, ..config() })
    }

    /// The follower holds a lease on the table of `A`.
    fn leased() -> Pair {
        let pair = Pair::for_leases();
        assert!(pair.gets_a_lease());
        pair
    }

    fn follower(w: &World, incarnation: u64) -> Replica {
        let r = Replica::of(w, follower_with(w.clock.clone(), Config { incarnation, ..w.config.clone() }));
        r.apply(w, LEFT, usize::MAX);
        r
    }

    fn catch_up(&self) {
        self.r.apply(&self.w, LEFT, usize::MAX);
    }

    fn term(&self) -> u64 {
        self.w.log.state().terms[&LEFT]
    }

    fn renew_group_lease(&self, ms: u64) {
        self.w.shards.lease(LEFT, self.term(), self.w.clock.monotonic_ns() + ms * 1_000_000);
    }

    /// A reader whose snapshot has observed all clocks.
    fn snapshot(&self) -> ReadAs {
        let ts = self.w.now();
        ReadAs { observed: ts, ..as_of(99, ts) }
    }

    /// A reader with an uncertainty window.
    fn present(&self) -> ReadAs {
        let ts = self.w.now();
        ReadAs { uncertain_to: ts.plus_micros(375_000), ..as_of(99, ts) }
    }

    /// The follower reads `A` at the leader. The answer is still on its way.
    fn ask(&self, who: ReadAs) -> (PendingGrant, Option<Grant>) {
        let pending = self.r.follower.shards.get(LEFT).unwrap().request_grant(who, A.as_bytes()).unwrap();
        now(self.w.client.get(who, A.as_bytes())).unwrap();
        let grant = self.w.shards.grant(OTHER, &pending.request, true);
        (pending, grant)
    }

    fn granted(&self, who: ReadAs) -> Option<Grant> {
        let (pending, grant) = self.ask(who);
        grant.inspect(|grant| pending.accept(grant.clone()))
    }

    fn gets_a_lease(&self) -> bool {
        matches!(self.granted(self.present()), Some(Grant::Lease { .. }))
    }

    /// The follower's own answer. `None`: it leaves the read to the leader.
    fn read(&self, who: ReadAs, key: &str) -> Option<String> {
        match self.r.client.get_here(who, key.as_bytes()) {
            Err(Error::NotLeader { .. }) => None,
            row => Some(row.unwrap().map_or("none".into(), |row| String::from_utf8_lossy(&row.value).into())),
        }
    }

    /// The number of rows that the follower finds from one key up to another.
    fn scan(&self, who: ReadAs, from: &str, to: &str) -> Option<usize> {
        let page = self.r.client.scan_here(who, &KeyRange::new(from, to), false, 9, 999);
        page.ok().map(|page| page.rows.len())
    }

    /// A write of `B` whose candidate lies below every read.
    fn begin_write(&self, txn: u128) -> BoxFuture<'_, Result<Prepared, Error>> {
        let piece = Piece { candidate: Timestamp(1), ..one(txn, &[(B, "new")], None, self.w.now()) };
        self.w.client.commit1(piece)
    }

    fn revocation(&self) -> Revocation {
        let [revocation] = now(self.w.shards.revocations())[..] else { panic!("not one revocation") };
        revocation
    }

    fn answer(&self, of: &Revocation) -> Option<Timestamp> {
        self.r.follower.shards.return_lease(of.shard, of.index, of.incarnation)
    }

    fn return_lease(&self) {
        let revocation = self.revocation();
        self.w.shards.revoked(&revocation, self.answer(&revocation));
    }
}

fn committed(write: &mut BoxFuture<'_, Result<Prepared, Error>>) -> Timestamp {
    match poll(write) {
        Poll::Ready(Ok(Prepared::Committed(c))) => c,
        other => panic!("{other:?}"),
    }
}

fn old() -> Option<String> {
    Some("old".into())
}

#[test]
fn gr1_a_snapshot_grant_binds_this_leader_and_the_next() {
    assert_finds("grant-closes-nothing", || {
        for way in ["stays", "election", "hand-over"] {
            let mut p = Pair::for_snapshots();
            let who = p.snapshot();
            assert_eq!(p.read(who, B), None);
            assert_eq!(p.granted(who), Some(Grant::Snapshot { lacking: Vec::new() }));
            assert_eq!((p.read(who, B), p.read(who, ELSEWHERE)), (old(), Some("none".into())));
            assert_eq!((p.read(p.snapshot(), B), p.read(p.present(), B)), (None, None));
            if way == "hand-over" {
                now(p.w.client.hand_over(LEFT)).unwrap();
            }
            if way != "stays" {
                p.w.new_term(LEFT, &[]);
            }
            assert!(committed(&mut p.begin_write(2)) > who.ts, "{way}");
        }
    });
}

#[test]
fn a_snapshot_grant_is_kept_while_it_is_used() {
    let p = Pair::for_snapshots();
    let who = p.snapshot();
    p.granted(who);
    let read_after_ticks = |ticks| {
        (0..ticks).for_each(|_| now(p.r.client.tick()).unwrap());
        p.read(who, B)
    };
    assert_eq!([1, 1, 1, 2].map(read_after_ticks), [old(), old(), old(), None]);
}

#[test]
fn gr1_only_an_observed_snapshot_is_granted() {
    let p = Pair::for_snapshots();
    let window = ReadAs { observed: p.w.now(), ..p.present() };
    assert_eq!([p.present(), window, as_of(9, p.w.now())].map(|who| p.granted(who)), [None, None, None]);
}

#[test]
fn gr1_snapshot_grants_pause_when_they_cost_a_commit_a_round() {
    assert_finds("grants-keep-pushing", || {
        let p = Pair::for_snapshots();
        for (txn, validated_elsewhere) in [(2, false), (3, true)] {
            let piece = Piece { validated_elsewhere, ..one(txn, &[(B, "new")], None, p.w.now()) };
            assert!(p.granted(p.snapshot()).is_some());
            assert_eq!(matches!(p.w.commit1(&piece), Prepared::Pushed(_)), validated_elsewhere);
        }
        assert_eq!(p.granted(p.snapshot()), None);
        p.w.pass(1_000);
        p.renew_group_lease(720);
        assert!(p.granted(p.snapshot()).is_some());
    });
}

fn lagging_follower_reads_the_other_keys() {
    let p = Pair::for_snapshots();
    p.granted(p.snapshot());
    p.w.put(2, B, "applied at the leader");
    p.w.hold();
    let mut in_flight = p.w.client.commit1(one(3, &[(C, "in flight")], None, p.w.now()));
    assert!(poll(&mut in_flight).is_pending());
    let who = p.snapshot();
    assert!(p.granted(who).is_some());
    assert_eq!([A, B, C].map(|key| p.read(who, key)), [old(), None, None]);
    assert_eq!([B, C].map(|end| p.scan(who, A, end)), [Some(1), None]);
    p.w.unhold();
    p.catch_up();
    assert_eq!(p.granted(who), Some(Grant::Snapshot { lacking: Vec::new() }));
    assert_eq!(p.read(who, C), Some("in flight".into()));
}

#[test]
fn gr2_a_snapshot_grant_names_the_keys_that_a_follower_may_lack() {
    assert_finds("grant-ignores-the-lag", lagging_follower_reads_the_other_keys);
    assert_finds("grant-ignores-proposals", lagging_follower_reads_the_other_keys);
}

#[test]
fn gr2_a_follower_that_is_too_far_behind_gets_no_snapshot() {
    assert_finds("grant-forgets-old-entries", || {
        let p = Pair::for_snapshots();
        p.granted(p.snapshot());
        p.w.put(2, B, "new");
        (0..10).for_each(|n| _ = p.w.put(3 + n, &format!("{C}{n:01000}"), "new"));
        let who = p.snapshot();
        p.granted(who);
        assert_eq!(p.read(who, B), None);
        p.catch_up();
        p.granted(who);
        assert_eq!(p.read(who, B), Some("new".into()));
    });
}

#[test]
fn gr2_a_follower_that_lacks_the_timestamp_of_a_staged_piece_gets_no_snapshot() {
    assert_finds("grant-overlooks-a-fix", || {
        let p = Pair::for_snapshots();
        let (all, pieces) = staged(2, &[&[(B, "new")]], p.w.now());
        assert_eq!(p.w.prepare(&all[0]), Prepared::Staged);
        p.catch_up();
        assert!(p.granted(p.snapshot()).is_some());
        p.w.hold();
        let fix = Fix { id: id(&all[0], 0), candidate: p.w.now(), max_ts: Timestamp::MAX, pieces };
        let mut fixing = p.w.client.fix(fix);
        assert!(poll(&mut fixing).is_pending());
        assert_eq!(p.granted(p.snapshot()), None);
        p.w.unhold();
        assert_eq!(p.granted(p.snapshot()), None);
    });
}

#[test]
fn gr2_a_prepare_sends_the_reader_to_the_leader() {
    assert_finds("grant-passes-prepares", || {
        let p = Pair::for_snapshots();
        p.w.prepare(&pieces(2, &[&[(B, "new")], &[("z", "new")]], None, p.w.now(), Mode::AtMax)[0]);
        p.catch_up();
        let who = p.snapshot();
        assert_eq!(p.granted(who), Some(Grant::Snapshot { lacking: Vec::new() }));
        assert_eq!((p.read(who, B), p.read(who, C)), (None, old()));
    });
}

#[test]
fn gr3_a_follower_that_has_missed_a_split_gets_nothing() {
    assert_finds("grant-ignores-the-epoch", || {
        let mut p = Pair::for_snapshots();
        p.granted(p.snapshot());
        assert_eq!(now(p.w.client.split(B.as_bytes(), ShardId(3))), Ok(true));
        p.w.lead_new();
        p.w.put(2, B, "new");
        let who = p.snapshot();
        p.granted(who);
        assert_eq!(p.read(who, B), None);
    });
}

#[test]
fn a_batch_is_answered_whole_or_left_to_the_leader() {
    let p = Pair::leased();
    let look_up = |keys: &[&str]| {
        let (keys, ranges) = (keys.iter().map(|key| Key::from(*key)).collect(), vec![KeyRange::new(A, C)]);
        let options = ScanOptions { reverse: false, rows_max: 9 };
        let (who, lookups) = (p.present(), Lookups { keys, ranges, options, bytes_max: 9_999, table: None });
        let here = p.r.client.look_up_here(who, &lookups).ok();
        here.inspect(|here| assert_eq!(Ok(here), now(p.w.client.look_up(who, &lookups)).as_ref())).is_some()
    };
    assert!(look_up(&[C, A]) && !look_up(&[A, ELSEWHERE]));
}

#[test]
fn gr4_an_index_earns_a_lease_by_reads_without_a_write() {
    let p = Pair::with(config());
    let reads_until_a_lease = |pause_ms| {
        (1..200).find(|_| {
            p.w.pass(pause_ms);
            p.renew_group_lease(720);
            now(p.w.client.tick()).unwrap();
            p.catch_up();
            p.gets_a_lease()
        })
    };
    assert_eq!(reads_until_a_lease(700), None, "each would have run out before the next read");
    p.w.put(2, B, "new");
    assert_eq!(reads_until_a_lease(200), Some(16));
    p.w.pass(LEASE_MS);
    p.w.put(3, B, "newer");
    assert_eq!(reads_until_a_lease(10), Some(101));
    p.w.put(4, ELSEWHERE, "new");
    assert_eq!((p.read(p.present(), B), p.read(p.present(), ELSEWHERE)), (Some("newer".into()), None));
    assert_eq!((p.scan(p.present(), A, C), p.scan(p.present(), A, ELSEWHERE)), (Some(2), None));
}

#[test]
fn gr4_a_follower_that_lacks_a_write_gets_no_lease() {
    let lacking = || {
        let p = Pair::for_leases();
        p.w.get(9, A, p.w.now()).unwrap();
        p.w.hold();
        let mut write = p.begin_write(2);
        assert!(poll(&mut write).is_pending() && !p.gets_a_lease());
        p.w.unhold();
        assert!(!p.gets_a_lease());
        p.catch_up();
        assert!(p.gets_a_lease());
    };
    assert_finds("lease-ignores-pending-writes", lacking);
    assert_finds("lease-ignores-the-lag", lacking);
}

#[test]
fn gr4_an_uncertain_version_sends_the_reader_to_the_leader() {
    let p = Pair::for_leases();
    let before = p.present();
    p.w.put(2, B, "new");
    p.catch_up();
    assert!(p.gets_a_lease());
    assert_eq!((p.read(before, A), p.read(before, B), p.scan(before, A, C)), (old(), None, None));
    assert_eq!(p.read(as_of(9, before.ts), B), old());
}

#[test]
fn gr4_the_next_leader_writes_above_what_a_lease_has_served() {
    let elected = || {
        let mut p = Pair::leased();
        p.w.pass(200);
        assert!(p.gets_a_lease());
        // The follower's clock is far ahead.
        let ahead = (0..1_000).rev().map(|ms| as_of(9, p.w.hlc.last().plus_micros(ms * 1_000)));
        let highest = ahead.into_iter().find(|who| p.read(*who, B).is_some()).unwrap();
        p.w.new_term(LEFT, &[]);
        assert!(committed(&mut p.begin_write(2)) > highest.ts);
    };
    assert_finds("lease-above-the-read-limit", elected);
    assert_finds("holder-reads-above-its-lease", elected);
}

#[test]
fn gr5_a_write_waits_for_the_holder_and_lies_above_its_reads() {
    let revoked = || {
        let p = Pair::leased();
        let mut write = p.begin_write(2);
        assert!(poll(&mut write).is_pending() && !p.gets_a_lease());
        let who = p.present();
        assert_eq!(p.read(who, B), old());
        p.return_lease();
        assert_eq!((committed(&mut write), p.read(p.present(), B)), (who.ts.next(), None));
    };
    assert_finds("writer-ignores-read-leases", revoked);
    assert_finds("leased-reads-not-remembered", revoked);
}

#[test]
fn gr5_gr7_a_write_waits_out_a_silent_holder() {
    let silent = || {
        let p = Pair::leased();
        let mut write = p.begin_write(2);
        assert!(poll(&mut write).is_pending());
        let (revocation, who) = (p.revocation(), p.present());
        p.w.shards.revoked(&revocation, None);
        assert!(poll(&mut write).is_pending());
        assert_eq!(p.read(who, B), old());
        p.w.pass(LEASE_MS * 8 / 10);
        assert_eq!(p.read(who, B), None, "the holder's clock may be slow by a fifth");
        p.w.pass(LEASE_MS * 2 / 10);
        now(p.w.client.tick()).unwrap();
        assert!(committed(&mut write) > who.ts);
    };
    assert_finds("silent-holder-counts-as-revoked", silent);
    assert_finds("holder-relies-too-long", silent);
}

#[test]
fn gr6_a_revocation_voids_the_grant_that_it_overtakes() {
    assert_finds("overtaken-lease-counts", || {
        let p = Pair::for_leases();
        let (pending, grant) = p.ask(p.present());
        let mut write = p.begin_write(2);
        assert!(poll(&mut write).is_pending());
        p.return_lease();
        committed(&mut write);
        pending.accept(grant.unwrap());
        assert_eq!(p.read(p.present(), B), None);
    });
}

#[test]
fn gr6_a_restarted_holder_does_not_speak_for_its_predecessor() {
    let restarted = || {
        let mut p = Pair::leased();
        let ahead = as_of(9, p.w.now().plus_micros(100_000));
        assert_eq!(p.read(ahead, B), old());
        p.r = Pair::follower(&p.w, 2);
        p.gets_a_lease();
        let mut write = p.begin_write(2);
        assert!(poll(&mut write).is_pending());
        p.return_lease();
        p.w.pass(LEASE_MS);
        now(p.w.client.tick()).unwrap();
        assert!(committed(&mut write) > ahead.ts);
    };
    assert_finds("restarted-holder-answers", restarted);
    assert_finds("restarted-holder-renews", restarted);
}

#[test]
fn gr6_a_late_answer_ends_no_later_lease() {
    assert_finds("late-answer-ends-a-lease", || {
        let p = Pair::leased();
        assert!(poll(&mut p.begin_write(2)).is_pending());
        let first = p.revocation();
        let late = p.answer(&first);
        p.w.pass(LEASE_MS);
        now(p.w.client.tick()).unwrap();
        p.catch_up();
        assert!(p.gets_a_lease());
        p.w.shards.revoked(&first, late);
        assert!(poll(&mut p.begin_write(3)).is_pending());
    });
}

#[test]
fn gr7_a_read_lease_ends_within_the_lease_of_its_group() {
    assert_finds("lease-outlasts-its-leader", || {
        let p = Pair::for_leases();
        p.w.shards.lease(LEFT, p.term(), u64::MAX);
        assert!(!p.gets_a_lease(), "a sole voter may give its lease up at any time");
        p.renew_group_lease(50);
        assert!(p.gets_a_lease());
        p.w.pass(50);
        assert_eq!(p.read(p.present(), B), None);
    });
}

#[test]
fn gr7_no_leadership_moves_while_a_lease_is_out() {
    assert_finds("transfer-ignores-read-leases", || {
        let p = Pair::leased();
        assert!(!p.w.shards.give_up_lease(LEFT, p.term()));
        let mut handed_over: BoxFuture<'_, _> = Box::pin(p.w.client.hand_over(LEFT));
        assert!(poll(&mut handed_over).is_pending());
        let who = p.present();
        assert_eq!(p.read(who, B), old());
        p.return_lease();
        assert_eq!(poll(&mut handed_over), Poll::Ready(Ok(())));
        assert_eq!(p.w.shards.get(LEFT).unwrap().state().read_limit, who.ts);
        assert!(p.w.shards.give_up_lease(LEFT, p.term()));
    });
}

#[test]
fn gr7_no_lease_is_out_while_keys_change_their_shard() {
    let moved = |is_split: bool| {
        let p = Pair::leased();
        p.w.hold();
        let id = MergeId { left: (RIGHT, 1), right: (LEFT, 1), right_key: Some(A.into()) };
        let mut step: BoxFuture<'_, _> = match is_split {
            true => Box::pin(async { p.w.client.split(B.as_bytes(), ShardId(3)).await.map(drop) }),
            false => Box::pin(p.w.client.administer(A.as_bytes(), Admin::Merge(MergeStep::Freeze, id))),
        };
        assert!(poll(&mut step).is_pending() && p.w.held().is_empty());
        p.return_lease();
        assert!(poll(&mut step).is_pending() && !p.gets_a_lease());
        p.w.unhold();
        assert_eq!((poll(&mut step), p.read(p.present(), B)), (Poll::Ready(Ok(())), None));
    };
    assert_finds("split-ignores-read-leases", || moved(true));
    assert_finds("freeze-ignores-read-leases", || moved(false));
    [true, false].into_iter().for_each(|is_split| assert_finds("lease-during-a-split", || moved(is_split)));
}
