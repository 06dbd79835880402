//! What a run is made of: drawn from the seed, or said one by one.
//!
//! Swarm testing (Groce et al., ISSTA 2012): each seed turns on some kinds of fault and not others, at rates
//! of its own, and draws the constants of the product anew, so that runs differ in kind and not only in luck.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use isochrone_env::SplitMix64;
use isochrone_env::fake::MemDisk;
use isochrone_kv::TempSpace;
use isochrone_txn::Staging;

use crate::workload::custom::Script;

/// A kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    /// A node loses power at one of its I/Os; what was not synced survives in any subset of sectors and
    /// names.
    Power,
    /// A node's process is killed; what it wrote stays in the page cache.
    Kill,
    /// A node's process stands still for a while, as under SIGSTOP, and goes on with all its timers late.
    Pause,
    /// A node's disk takes up to 50 ms for each sync.
    SlowDisk,
    /// A node's disk fails one I/O with EIO. Whoever runs the node ends its process, which has stopped by
    /// itself, and starts it again: the process, or the machine.
    Eio,
    /// A node's disk is full from some I/O on; there is space again after the restart.
    Enospc,
    /// A sync fails, and the pages count as clean although they are not on the disk.
    SyncFails,
    /// A node loses power, and bits of its log flip while it is down.
    Rot,
    /// The same, and a sector of its log holds what it held before.
    Stale,
    /// The same, and a sector of its log was written to another place of the file.
    Misdirected,
    /// A message is dropped, a call breaks.
    Drop,
    /// A one-way message arrives twice.
    Duplicate,
    /// A message takes up to half a second longer, and others overtake it.
    Delay,
    /// A one-way message arrives once more, seconds later.
    Replay,
    /// A call arrives twice, the second time up to seconds later, and perhaps at the next process of that
    /// node; or a lost one arrives late. Nobody hears the answer.
    CallAgain,
    /// One direction of one link holds everything back for a while, and lets it through at once.
    Clog,
    /// One direction of one link loses everything for a while.
    OneWay,
    /// Two nodes do not reach each other for a while, in a cluster that does.
    Partial,
    /// A node is cut off from all others for a while.
    Isolate,
    /// Clocks run fast or slow, inside their bound.
    Drift,
    /// A clock is set, forwards or back, inside its bound.
    ClockStep,
    /// A clock stands still for a while, inside its bound.
    ClockFreeze,
    /// A clock is set far beyond its bound, either way. What clients saw may then be old (CH5, CH6), and is
    /// not judged; nothing is lost and nothing is done by half all the same. Only where it is asked for by
    /// name.
    ClockBeyond,
    /// Leaders are moved.
    Transfer,
    /// Shards are split.
    Split,
    /// Rows are flushed and logs are truncated far more often than a server would.
    Flush,
    /// Old versions are collected far more often than a server would.
    Collect,
    /// Constants of the product are drawn anew.
    Tuning,
    /// A node's place among the voters is given to another one, which is there; often before the last such
    /// change is over.
    Replace,
    /// A node's disk is gone for good, and another node, new to the cluster, takes its place. Never that with
    /// the last good copy: only when everybody else is whole; and until every shard has moved no disk fails,
    /// and no power.
    Wipe,
    /// Two nodes lose power, and each disk starts again in the other's machine: with its clock, and at its
    /// address.
    Swap,
    /// The cluster is of the release before this one. Nodes are upgraded one by one, and operators finish the
    /// upgrade when they can.
    Upgrade,
    /// A machine sleeps for a while: its timers stand still, and its clocks go on.
    Sleep,
    /// A clock is set by seconds or minutes, either way, and put right again after a while.
    ClockSet,
    /// All clocks are set by the same, and put right again after a while: the nodes share a machine, or a
    /// time server. Not while a cluster is being upgraded: the release before follows such clocks.
    ClocksSet,
    /// Sessions come that compute for long, read slowly, and leave in the middle of everything.
    Guests,
    /// A shard is moved to three nodes that are drawn by lot, often before its last move is over.
    Move,
    /// Shards split when they have a few kilobytes, and all are merged again as soon as they may be.
    Merge,
    /// Any keys leave their shard, and any two shards on the same nodes merge. Placement regroups at any
    /// load.
    Regroup,
    /// Shards hibernate after 200 ms, and are marked as quiet a second after their last entry.
    Hibernate,
    /// A node's log and rows are set aside as damaged, and it starts empty. Only when everybody else is
    /// whole.
    Refill,
    /// A node starts from an old copy of its disk, of which all others know that it is old. Only when they
    /// are whole.
    OldCopy,
    /// The cluster begins as one node, and goes to and fro between one replica and three. No disk is lost
    /// then, and no clock set.
    Resize,
    /// One machine at a time sleeps for so long, with the slowest clock, that it loses more time than clocks
    /// may differ by. Its network comes back a moment after it.
    Suspend,
    /// Any pattern of links loses all packets, in one direction or both. This and the following faults last.
    CutLinks,
    /// The same for a moment, again and again.
    Flapping,
    /// Links lose only large packets.
    LargeLoss,
    /// Links delay every packet.
    SlowLinks,
    /// One node's syncs take from 50 ms to seconds.
    SlowSyncs,
    /// One node's process runs only for a twentieth of the time.
    Starved,
    /// One node's process is killed, and stays down.
    Down,
}

/// What the number of a fault counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rate {
    /// Messages in a thousand.
    PerMille,
    /// Milliseconds between two, on average.
    Every,
    /// Is on.
    On,
}

impl Fault {
    /// Every kind, with its name on the command line.
    pub const ALL: &[(Fault, &str)] = &[
        (Fault::Power, "power"),
        (Fault::Kill, "kill"),
        (Fault::Pause, "pause"),
        (Fault::SlowDisk, "slow-disk"),
        (Fault::Eio, "eio"),
        (Fault::Enospc, "enospc"),
        (Fault::SyncFails, "fsync-fails"),
        (Fault::Rot, "rot"),
        (Fault::Stale, "stale"),
        (Fault::Misdirected, "misdirected"),
        (Fault::Drop, "drop"),
        (Fault::Duplicate, "duplicate"),
        (Fault::Delay, "delay"),
        (Fault::Replay, "replay"),
        (Fault::CallAgain, "call-again"),
        (Fault::Clog, "clog"),
        (Fault::OneWay, "one-way"),
        (Fault::Partial, "partial"),
        (Fault::Isolate, "isolate"),
        (Fault::Drift, "drift"),
        (Fault::ClockStep, "clock-step"),
        (Fault::ClockFreeze, "clock-freeze"),
        (Fault::ClockBeyond, "clock-beyond"),
        (Fault::Transfer, "transfer"),
        (Fault::Split, "split"),
        (Fault::Flush, "flush"),
        (Fault::Collect, "collect"),
        (Fault::Tuning, "tuning"),
        (Fault::Replace, "replace"),
        (Fault::Wipe, "wipe"),
        (Fault::Swap, "swap"),
        (Fault::Upgrade, "upgrade"),
        (Fault::Sleep, "sleep"),
        (Fault::ClockSet, "clock-set"),
        (Fault::ClocksSet, "clocks-set"),
        (Fault::Guests, "guests"),
        (Fault::Move, "move"),
        (Fault::Merge, "merge"),
        (Fault::Regroup, "regroup"),
        (Fault::Hibernate, "hibernate"),
        (Fault::Refill, "refill"),
        (Fault::OldCopy, "old-copy"),
        (Fault::Resize, "resize"),
        (Fault::Suspend, "suspend"),
        (Fault::CutLinks, "cut-links"),
        (Fault::Flapping, "flapping"),
        (Fault::LargeLoss, "large-loss"),
        (Fault::SlowLinks, "slow-links"),
        (Fault::SlowSyncs, "slow-syncs"),
        (Fault::Starved, "starved"),
        (Fault::Down, "down"),
    ];

    /// The kinds that last, and take turns.
    pub const LASTING: [Fault; 7] = [
        Fault::CutLinks,
        Fault::Flapping,
        Fault::LargeLoss,
        Fault::SlowLinks,
        Fault::SlowSyncs,
        Fault::Starved,
        Fault::Down,
    ];

    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        Fault::ALL.iter().find(|(f, _)| *f == self).map_or("?", |(_, name)| name)
    }

    /// The kind of that name.
    pub fn find(name: &str) -> Option<Fault> {
        Fault::ALL.iter().find(|(_, n)| *n == name).map(|(f, _)| *f)
    }

    fn rate(self) -> Rate {
        match self {
            Fault::Drop | Fault::Duplicate | Fault::Delay | Fault::Replay | Fault::CallAgain => {
                Rate::PerMille
            }
            Fault::SlowDisk
            | Fault::Flush
            | Fault::Collect
            | Fault::Drift
            | Fault::Tuning
            | Fault::Hibernate => Rate::On,
            _ if Fault::LASTING.contains(&self) => Rate::On,
            _ => Rate::Every,
        }
    }

    /// The numbers that it may have, and what they count. `None`: it is only on or off.
    pub fn numbers(self) -> Option<(RangeInclusive<u64>, &'static str)> {
        match self.rate() {
            Rate::PerMille => Some((1..=1_000, "messages in a thousand")),
            Rate::Every => Some((1..=3_600_000, "milliseconds between two")),
            Rate::On => None,
        }
    }

    /// Does it need other nodes?
    fn of_a_cluster(self) -> bool {
        !matches!(
            self,
            Fault::Power
                | Fault::Kill
                | Fault::Pause
                | Fault::SlowDisk
                | Fault::Eio
                | Fault::Enospc
                | Fault::SyncFails
                | Fault::Rot
                | Fault::Stale
                | Fault::Misdirected
                | Fault::Split
                | Fault::Merge
                | Fault::Regroup
                | Fault::Flush
                | Fault::Collect
                | Fault::Tuning
                | Fault::Sleep
                | Fault::ClocksSet
                | Fault::Guests
        )
    }

    fn draw(self, random: &SplitMix64) -> u64 {
        match self.rate() {
            // There are far fewer calls than messages.
            Rate::PerMille if self == Fault::CallAgain => 10 << random.below(5),
            Rate::PerMille => 1 + random.below(10),
            // All of them, and some time after the last.
            Rate::Every if self == Fault::Upgrade => 500 << random.below(4),
            Rate::Every if matches!(self, Fault::Move | Fault::Merge | Fault::Regroup) => {
                200 << random.below(4)
            }
            Rate::Every => 1_000 << random.below(5),
            Rate::On => 1,
        }
    }
}

/// What the clients do.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Workload {
    /// Money moves between accounts, with a ledger: through SQL sessions, and through key-value transactions.
    Bank,
    /// Lists are appended to and read, by SQL transactions of several statements.
    Append,
    /// Single rows are read, written and compared-and-set, by key-value transactions.
    Register,
    /// Consumers follow the global log of tables that are written, altered and truncated.
    Log,
    /// Values are drawn from one sequence at all nodes, and it is set forward.
    Sequence,
    /// Tables are created, altered and dropped at all nodes, and the catalog is read.
    Catalog,
    /// Overlapping ranges are booked under an exclusion constraint.
    Bookings,
    /// The keys of etcd's API are written, read, watched and compacted, and leases are held.
    Keys,
    /// Records are produced, published, fetched and consumed, also in Kafka's transactions and from a table.
    Topics,
    /// Transactions read their own writes through secondary indexes.
    Indexes,
    /// Advisory locks are taken and released.
    Advisory,
    /// Counters are changed beside large columns.
    Documents,
    /// A table's key and types change with `ALTER TABLE .. CONCURRENTLY`, beside writers.
    Rewrites,
}

impl Workload {
    /// Every one, with its name on the command line.
    pub const ALL: &[(Workload, &str)] = &[
        (Workload::Bank, "bank"),
        (Workload::Append, "append"),
        (Workload::Register, "register"),
        (Workload::Log, "log"),
        (Workload::Sequence, "sequence"),
        (Workload::Catalog, "catalog"),
        (Workload::Bookings, "bookings"),
        (Workload::Keys, "keys"),
        (Workload::Topics, "topics"),
        (Workload::Indexes, "indexes"),
        (Workload::Advisory, "advisory"),
        (Workload::Documents, "documents"),
        (Workload::Rewrites, "rewrites"),
    ];

    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        Workload::ALL.iter().find(|(w, _)| *w == self).map_or("?", |(_, name)| name)
    }
}

/// The isolation level of the transactions that append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Level {
    /// The default.
    Serializable,
    /// The same, and in the order of real time (R24).
    External,
    /// Snapshot isolation.
    RepeatableRead,
    /// A snapshot for each statement.
    ReadCommitted,
}

impl Level {
    /// Every one, with its name on the command line.
    pub const ALL: &[(Level, &str)] = &[
        (Level::Serializable, "serializable"),
        (Level::External, "external"),
        (Level::RepeatableRead, "repeatable-read"),
        (Level::ReadCommitted, "read-committed"),
    ];

    /// As SQL says it.
    pub fn sql(self) -> &'static str {
        match self {
            Level::Serializable | Level::External => "SERIALIZABLE",
            Level::RepeatableRead => "REPEATABLE READ",
            Level::ReadCommitted => "READ COMMITTED",
        }
    }
}

/// The product's constants, as this run has them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tuning {
    /// Size of a table of the storage engine. A memtable holds four.
    pub table_bytes: u64,
    /// Size of a log segment.
    pub segment_bytes: u64,
    /// Most bytes of one batch of the log.
    pub batch_bytes_max: usize,
    /// Log batches written and not yet durable.
    pub batches_in_flight_max: usize,
    /// Entries kept for a follower that is not there; what is further behind gets a snapshot.
    pub keep_for_absent: u64,
    /// How far behind the clock shards forget how transactions ended (R20), in milliseconds.
    pub floor_lag_ms: u64,
    /// From a commit's beginning to when its prepares come too late (R11.2), in milliseconds.
    pub deadline_ms: u64,
    /// When a request is given up, in thousandths of that; below 1,000.
    pub answer_wait_permille: u32,
    /// A prepare older than this is suspected (R18), in milliseconds.
    pub recover_after_ms: u64,
    /// How far behind the clock closed timestamps follow, in milliseconds.
    pub closed_lag_ms: u64,
    /// Followers get a lease with their first read of an unwritten index, so that every workload meets leases.
    pub leases_at_once: bool,
    /// Versions older than this are collected, in milliseconds.
    pub ttl_ms: u64,
    /// Proposals that may wait for a Raft loop.
    pub proposals_max: usize,
    /// Transactions that write more rows than this stage them ahead (R27), in pieces of so many rows at most.
    /// With 2, everything else that only very large transactions meet begins at a few rows too.
    pub staged_rows: usize,
    /// Bytes of entries that may wait to be applied at a follower (TH4).
    pub backlog_bytes_max: usize,
    /// Longest delay of an apply job, in milliseconds.
    pub job_delay_ms_max: u64,
    /// Bytes of unversioned rows in one snapshot. They are compared in spans of a 32nd of that.
    pub snapshot_bytes_max: u64,
}

impl Tuning {
    /// As shipped, but for smaller segments, tables and snapshots: a run writes little.
    pub const USUAL: Tuning = Tuning {
        table_bytes: 64 << 10,
        segment_bytes: 1 << 20,
        batch_bytes_max: 4 << 20,
        batches_in_flight_max: 8,
        keep_for_absent: 100_000,
        floor_lag_ms: 60_000,
        deadline_ms: 10_000,
        answer_wait_permille: 600,
        recover_after_ms: 1_000,
        closed_lag_ms: 700,
        leases_at_once: false,
        ttl_ms: 5_000,
        proposals_max: isochrone_consensus::PROPOSALS_MAX,
        staged_rows: 4_096,
        backlog_bytes_max: isochrone_consensus::BACKLOG_BYTES_MAX,
        job_delay_ms_max: 0,
        snapshot_bytes_max: 32 << 10,
    };

    fn draw(random: &SplitMix64) -> Tuning {
        let pick = |of: &[u64]| of[random.below(of.len() as u64) as usize];
        Tuning {
            segment_bytes: pick(&[8 << 10, 64 << 10, 1 << 20]),
            batch_bytes_max: pick(&[512, 4 << 10, 4 << 20]) as usize,
            batches_in_flight_max: pick(&[1, 2, 8]) as usize,
            keep_for_absent: pick(&[1, 50, 1_000, 100_000]),
            floor_lag_ms: pick(&[500, 2_000, 10_000, 60_000]),
            deadline_ms: pick(&[1_000, 3_000, 10_000]),
            answer_wait_permille: 600,
            recover_after_ms: pick(&[50, 1_000]),
            closed_lag_ms: pick(&[100, 700]),
            ttl_ms: pick(&[1_000, 5_000, 60_000]),
            proposals_max: pick(&[1, 8, 16_384]) as usize,
            staged_rows: pick(&[1, 2, 4_096, 4_096]) as usize,
            backlog_bytes_max: pick(&[4 << 10, 64 << 20]) as usize,
            job_delay_ms_max: pick(&[2, 20, 200]),
            leases_at_once: pick(&[0, 1, 1]) == 1,
            table_bytes: pick(&[8 << 10, 16 << 10, 64 << 10]),
            snapshot_bytes_max: pick(&[2 << 10, 8 << 10, 32 << 10]),
        }
    }

    /// As a node takes it.
    fn of_a_node(&self) -> isochrone_node::Tuning {
        let usual = isochrone_node::Tuning::default();
        let deadline = Duration::from_millis(self.deadline_ms);
        let mut tuning = isochrone_node::Tuning {
            keep_for_absent: self.keep_for_absent,
            batches_in_flight_max: self.batches_in_flight_max,
            backlog_bytes_max: self.backlog_bytes_max,
            clock_error_max: usual.clock_error_max,
            hibernate_ticks: usual.hibernate_ticks,
            settings: usual.settings,
            temp_files_max: usual.temp_files_max,
            shard: isochrone_shard::Config {
                floor_lag: Duration::from_millis(self.floor_lag_ms),
                recover_after: Duration::from_millis(self.recover_after_ms),
                closed_lag: Duration::from_millis(self.closed_lag_ms),
                read_lease_after: usual.shard.read_lease_after * u32::from(!self.leases_at_once),
                read_lease_reads: if self.leases_at_once { 1 } else { usual.shard.read_lease_reads },
                // As on a real node with 160 MB. More would break SIM22.
                tombstones_crowded: usual.shard.tombstones_crowded / 2,
                dead_spans: isochrone_storage::mvcc::DeadSpanLimits::TINY,
                snapshot_bytes_max: self.snapshot_bytes_max,
                snapshot_span_bytes: self.snapshot_bytes_max as usize / 32,
                ..usual.shard
            },
            txn: isochrone_txn::Config {
                deadline,
                answer_wait_max: deadline * self.answer_wait_permille / 1_000,
                staging: Staging {
                    rows_min: self.staged_rows,
                    // Where every transaction is staged, clients would spend most faults waiting.
                    resends_max: if self.staged_rows > 2 { usual.txn.staging.resends_max } else { 0 },
                    piece_rows: self.staged_rows.min(usual.txn.staging.piece_rows),
                    ..usual.txn.staging
                },
                ..usual.txn
            },
        };
        if self.all_is_large() {
            (tuning.shard.body_rows_min, tuning.shard.entry_parts) = (2, 1);
            tuning.txn.staging = Staging {
                bytes_min: 4 << 10,
                piece_bytes: 4 << 10,
                piece_rows: 4,
                spill_bytes: 200,
                escalate_locks: 0,
                ..tuning.txn.staging
            };
            // A disk of its own: a fault of the node's disk is expected to stop the node.
            tuning.txn.temp =
                Some(TempSpace::new(std::sync::Arc::new(MemDisk::new()), "/tmp".into(), u64::MAX));
        }
        tuning
    }

    /// Do small transactions spill, lock spans and stage pieces with bodies?
    pub(crate) fn all_is_large(&self) -> bool {
        self.staged_rows == 2
    }
}

/// What a run is made of. Everything else follows from the seed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Options {
    /// The seed.
    pub seed: u64,
    /// Nodes: 1, or 3 and more, with three replicas of every shard, on the first three to begin with.
    pub nodes: u32,
    /// Virtual seconds under load.
    pub seconds: u64,
    /// What the clients do.
    pub workloads: BTreeSet<Workload>,
    /// What a user's clients do.
    pub custom: Option<Arc<Script>>,
    /// The level of the transactions that append.
    pub level: Level,
    /// Clients of each workload, per node.
    pub clients: u64,
    /// Longest pause of a client between two transactions, in microseconds.
    pub pause_us_max: u64,
    /// Accounts, and keys of other workloads in use at a time; spread over the shards.
    pub accounts: u64,
    /// Things go wrong from the beginning, also while tables are made.
    pub early: bool,
    /// What goes wrong, and how often: messages in a thousand, or milliseconds between two.
    pub faults: BTreeMap<Fault, u64>,
    /// Nodes stand in three regions in turn, with round trips of 80 to 150 ms between them.
    pub regions: bool,
    /// All tables are global, and have one more replica without a vote where there is a node for it.
    pub global: bool,
    /// The product's constants.
    pub tuning: Tuning,
}

impl Options {
    /// One node, money moving for 60 virtual seconds, nothing going wrong.
    pub fn quiet(seed: u64) -> Options {
        Options {
            seed,
            nodes: 1,
            seconds: 60,
            workloads: BTreeSet::from([Workload::Bank]),
            custom: None,
            level: Level::Serializable,
            clients: 2,
            pause_us_max: 5_000,
            accounts: 40,
            early: false,
            faults: BTreeMap::new(),
            regions: false,
            global: false,
            tuning: Tuning::USUAL,
        }
    }

    /// One node that loses power over and over.
    pub fn one_node(seed: u64) -> Options {
        let faults = BTreeMap::from([(Fault::Power, 1_000), (Fault::Flush, 1), (Fault::Collect, 1)]);
        Options { faults, ..Options::quiet(seed) }
    }

    /// Three nodes that lose power, and a network that drops, repeats, delays and parts; leaders move.
    pub fn cluster(seed: u64) -> Options {
        let faults = BTreeMap::from([
            (Fault::Power, 1_000),
            (Fault::Drop, 5),
            (Fault::Duplicate, 5),
            (Fault::Delay, 5),
            (Fault::Isolate, 8_000),
            (Fault::Transfer, 2_500),
            (Fault::Flush, 1),
            (Fault::Collect, 1),
        ]);
        Options { nodes: 3, clients: 1, faults, ..Options::quiet(seed) }
    }

    /// Draws a run from a seed: of the workloads and the kinds of fault that are wanted, some. With
    /// `exactly`, all. What is not wanted leaves the draws of everything else as they are.
    pub fn draw(seed: u64, nodes: u32, seconds: u64, wanted: &Wanted) -> Options {
        let random = SplitMix64::split(seed, "options");
        let mut options = Options { nodes, seconds, ..Options::quiet(seed) };
        let picked = Workload::ALL.iter().map(|(w, _)| *w).filter(|w| match w {
            Workload::Bank | Workload::Append | Workload::Register => random.below(2) == 0,
            _ => SplitMix64::split(seed, w.name()).below(3) == 0,
        });
        options.workloads = picked.filter(|w| wanted.workloads.contains(w)).collect();
        if options.workloads.is_empty() || wanted.exactly || wanted.every_workload {
            options.workloads = wanted.workloads.clone();
        }
        if let Some(script) = &wanted.custom {
            (options.workloads, options.custom) = (BTreeSet::new(), Some(script.clone()));
        }
        options.clients = 1 + random.below(3);
        options.clients = wanted.clients.unwrap_or(options.clients);
        options.pause_us_max = [5_000, 50_000, 500_000][random.below(3) as usize];
        let levels = [Level::Serializable, Level::Serializable, Level::RepeatableRead, Level::ReadCommitted];
        options.level = levels[random.below(4) as usize];
        options.level = wanted.level.unwrap_or(options.level);
        options.accounts = [4, 12, 40][random.below(3) as usize];
        options.early = random.below(4) == 0 && !wanted.late;
        let draw = |fault: Fault| {
            let random = SplitMix64::split(seed, &format!("fault {}", fault.name()));
            (random.below(2) == 0, fault.draw(&random))
        };
        for fault in wanted.faults.iter().filter(|fault| nodes > 1 || !fault.of_a_cluster()) {
            let (on, number) = match (draw(*fault), draw(Fault::Merge)) {
                // Splits keep up with merges.
                ((on, _), (true, merges)) if *fault == Fault::Split => (on, merges),
                (drawn, _) => drawn,
            };
            if let Some(rate) = wanted.rates.get(fault) {
                options.faults.insert(*fault, *rate);
            } else if on || wanted.exactly {
                options.faults.insert(*fault, number);
            }
        }
        // A single replica rules much out, so it comes rarely.
        let needs_three = |f: &Fault| {
            use Fault::*;
            matches!(f, Wipe | Refill | OldCopy | Replace | Upgrade | ClockSet | ClocksSet | ClockBeyond)
        };
        if options.rate(Fault::Resize) > 0 && options.faults.keys().any(needs_three) {
            let may_resize = !wanted.exactly && !wanted.rates.keys().any(needs_three);
            let resizes = may_resize && (seed.is_multiple_of(4) || wanted.rates.contains_key(&Fault::Resize));
            options.faults.retain(|f, _| if resizes { !needs_three(f) } else { *f != Fault::Resize });
        }
        // These runs are long, and have the canaries as well.
        if options.checks_progress() {
            options.pause_us_max *= 10;
        }
        options.pause_us_max = wanted.pause_ms_max.map_or(options.pause_us_max, |ms| ms * 1_000);
        let tuning = Tuning::draw(&random);
        if options.faults.contains_key(&Fault::Tuning) {
            options.tuning = tuning;
        }
        options
    }

    /// The constants of a node.
    pub(crate) fn of_a_node(&self) -> isochrone_node::Tuning {
        let mut tuning = self.tuning.of_a_node();
        // Otherwise runs would soon have few commits of several shards.
        let regroup_load = if self.rate(Fault::Regroup) > 0 { "1" } else { "0" };
        tuning
            .settings
            .set(isochrone_placement::Target::Cluster, "regroup_load", Some(regroup_load))
            .expect("it is a setting");
        let settings = [
            (Fault::Wipe, "dead_after", "5s"),
            (Fault::Merge, "merge_after", "0s"),
            (Fault::Merge, "split_load", "0"),
            (Fault::Merge, "range_max_bytes", "64kB"),
            (Fault::Collect, "scrub_interval", "10s"),
        ];
        for (_, name, value) in settings.into_iter().filter(|(fault, ..)| self.rate(*fault) > 0) {
            tuning
                .settings
                .set(isochrone_placement::Target::Cluster, name, Some(value))
                .expect("it is a setting");
        }
        if self.global {
            let zone = [("global_reads", "true"), ("num_voters", "3"), ("num_replicas", "4")];
            let zone = zone.map(|(name, value)| (name.to_string(), Some(value.to_string())));
            tuning.settings.set_all(isochrone_placement::Target::Cluster, &zone).expect("they are settings");
        }
        if self.rate(Fault::Hibernate) > 0 {
            tuning.hibernate_ticks = 2;
            tuning.shard.closed_keep = std::time::Duration::from_millis(200);
        }
        tuning
    }

    /// Are there lasting faults, and no others that could take a shard's healthy majority?
    pub(crate) fn checks_progress(&self) -> bool {
        let lasts = |fault: &Fault| Fault::LASTING.contains(fault);
        let is_harmless = |fault: &Fault| matches!(fault, Fault::Hibernate | Fault::Flush | Fault::Split);
        self.faults.keys().any(lasts) && self.faults.keys().all(|fault| lasts(fault) || is_harmless(fault))
    }

    /// Invariants that nobody promises in this run.
    pub(crate) fn muted(&self) -> &'static [&'static str] {
        // A node whose clock was set goes on with its monotonic clock, which drifts out of its bound in runs
        // with drift.
        let drifts = self.rate(Fault::ClockSet) > 0 && self.rate(Fault::Drift) > 0;
        if self.rate(Fault::ClockBeyond) > 0 || drifts { &["CH5", "CH6"] } else { &[] }
    }

    /// Nodes beside [`Options::nodes`], so that there is one that can take another's place.
    pub fn spares(&self) -> u32 {
        u32::from(
            self.nodes == 3
                && self.rate(Fault::Replace) + self.rate(Fault::Wipe) + self.rate(Fault::Move) > 0,
        )
    }

    /// The number of a fault; 0 if it is not on.
    pub fn rate(&self, fault: Fault) -> u64 {
        self.faults.get(&fault).copied().unwrap_or(0)
    }
}

/// What a run may be made of.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Wanted {
    /// What clients may do.
    pub workloads: BTreeSet<Workload>,
    /// What may go wrong.
    pub faults: BTreeSet<Fault>,
    /// Those of `faults` that are in every run, each with its number as in [`Options::faults`].
    pub rates: BTreeMap<Fault, u64>,
    /// All of it, instead of what the seed picks.
    pub exactly: bool,
    /// All workloads, whatever the seed picks.
    pub every_workload: bool,
    /// So many clients of each, instead of what the seed picks.
    pub clients: Option<u64>,
    /// Their longest pause in milliseconds, instead of what the seed picks.
    pub pause_ms_max: Option<u64>,
    /// No faults while tables are made.
    pub late: bool,
    /// A user's workload, instead.
    pub custom: Option<Arc<Script>>,
    /// The level of the transactions that append; `None`: each seed picks, but not [`Level::External`], where
    /// a COMMIT waits for clocks and little happens.
    pub level: Option<Level>,
}

impl Wanted {
    /// Everything there is, as each seed picks; but for clocks beyond their bound, under which less is
    /// promised, and for suspensions and lasting faults, which take most of a run.
    pub fn all() -> Wanted {
        Wanted {
            workloads: Workload::ALL.iter().map(|(w, _)| *w).collect(),
            faults: Fault::ALL
                .iter()
                .map(|(f, _)| *f)
                .filter(|f| !matches!(f, Fault::ClockBeyond | Fault::Suspend) && !Fault::LASTING.contains(f))
                .collect(),
            rates: BTreeMap::new(),
            exactly: false,
            every_workload: false,
            clients: None,
            pause_ms_max: None,
            late: false,
            custom: None,
            level: None,
        }
    }
}

impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut workloads: Vec<_> = self.workloads.iter().map(|w| w.name()).collect();
        workloads.extend(self.custom.as_ref().map(|_| "of a file"));
        let spare = if self.spares() > 0 { " and one to spare" } else { "" };
        writeln!(f, "  nodes {}{spare}, virtual seconds {}", self.nodes, self.seconds)?;
        writeln!(
            f,
            "  workloads {} ({}); {} clients of each per node, pauses up to {} us, {} accounts",
            workloads.join(","),
            if self.level == Level::External { "EXTERNAL" } else { self.level.sql() },
            self.clients,
            self.pause_us_max,
            self.accounts
        )?;
        let faults: Vec<_> = self
            .faults
            .iter()
            .map(|(fault, n)| match fault.rate() {
                Rate::PerMille => format!("{} {n}/1000", fault.name()),
                Rate::Every => format!("{} every {n} ms", fault.name()),
                Rate::On => fault.name().to_string(),
            })
            .collect();
        let from = if self.early { " from the beginning:" } else { "" };
        writeln!(f, "  faults{from} {}", if faults.is_empty() { "none".into() } else { faults.join(", ") })?;
        write!(f, "  {:?}", self.tuning)
    }
}
