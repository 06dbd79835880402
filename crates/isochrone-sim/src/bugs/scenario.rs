//! Scenarios: workloads, fault rates and constants that are chosen to stress one mechanism.

use std::collections::{BTreeMap, BTreeSet};

use crate::workload::custom::Script;
use crate::{Fault, Level, Options, Tuning, Wanted, Workload};

/// What kind of run a bug is looked for in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scenario {
    /// Power cuts, a bad network, a busy bank ([`Options::cluster`]).
    Cluster,
    /// Consumers of the global log, while leaders move and nodes die.
    Log,
    /// A few lists that everybody appends to, while leaders move, die and are cut off.
    Contention,
    /// A few single rows, clocks that are set and stand still, leaders that move.
    Registers,
    /// Everything there is, as the seed picks it ([`Options::draw`]).
    Swarm,
    /// Deadlines and floors that pass within seconds, calls that come again, nodes that are away for longer.
    ShortDeadlines,
    /// Lists in the order of real time, over clocks that are set and drift.
    External,
    /// Clocks that are set far beyond their bounds, and stay there.
    Clocks,
    /// Disks that fail, rot and lose power.
    Disks,
    /// Everything about commits is over within a second: prepares are suspected at once, answers come late or
    /// never, nodes without replicas die, and who forgets does so while others still ask.
    EagerRecovery,
    /// Leases move all the time, over clocks that are set, and little is ever closed in time.
    Leases,
    /// Requests are repeated until their deadline, which is near, and the floor is close behind.
    LateRetries,
    /// Transactions are pushed above their candidates all the time, and suspected at once.
    Pushed,
    /// Every transaction of more than one row stages it ahead; rows are read all the while.
    Staged,
    /// Calls arrive again after their caller has given up, long before their deadline.
    DuplicateCalls,
    /// A log is truncated, while nodes that hold what it lost are away.
    TruncatedLogs,
    /// Nodes that are replaced all the time, while links break and leaders move.
    Members,
    /// Nodes of two releases, while large transactions are written.
    Upgrades,
    /// Shards split, merge and move all the time, under a few busy rows.
    Merges,
    /// Idle shards, a cluster that grows and shrinks, nodes that are cut off.
    Resizes,
    /// Nodes start from old copies of their disks.
    OldCopies,
    /// Machines sleep for seconds, and their clocks run slow.
    Sleeps,
    /// Most shards are quiet, while their leaders die and are cut off.
    Quiet,
    /// A bank so large that the shards compute its audits.
    Sums,
    /// Indexes are built and dropped while their rows change, and leaders move and die.
    IndexBuilds,
    /// A table is rewritten beside its writers, while nodes die and are cut off.
    Rewrites,
    /// Transactions read one column of a few rows and write another, while leaders move.
    Columns,
    /// Counters change beside large columns, and old versions are collected.
    Documents,
    /// One node that loses power ([`Options::one_node`]).
    OneNode,
    /// Tiny log segments and queues, on nodes that lose power.
    SmallLimits,
    /// One node is killed again and again while transfers are prepared.
    Restarts,
    /// Snapshots read lists at followers that slow disks keep behind.
    Snapshots,
    /// Clients of etcd's API, while leaders move, die and are cut off, calls come again, and replicas move.
    Keys,
    /// Clients of topics, under the same faults.
    Topics,
}

impl Scenario {
    pub(super) const ALL: [Scenario; 34] = [
        Scenario::Documents,
        Scenario::Cluster,
        Scenario::Contention,
        Scenario::Registers,
        Scenario::Swarm,
        Scenario::ShortDeadlines,
        Scenario::External,
        Scenario::Clocks,
        Scenario::Disks,
        Scenario::Members,
        Scenario::EagerRecovery,
        Scenario::Leases,
        Scenario::LateRetries,
        Scenario::Pushed,
        Scenario::DuplicateCalls,
        Scenario::TruncatedLogs,
        Scenario::OneNode,
        Scenario::Staged,
        Scenario::Upgrades,
        Scenario::Log,
        Scenario::Merges,
        Scenario::Resizes,
        Scenario::OldCopies,
        Scenario::Sleeps,
        Scenario::Quiet,
        Scenario::Sums,
        Scenario::IndexBuilds,
        Scenario::Rewrites,
        Scenario::Columns,
        Scenario::SmallLimits,
        Scenario::Restarts,
        Scenario::Snapshots,
        Scenario::Keys,
        Scenario::Topics,
    ];

    /// The run of a seed.
    pub fn options(self, seed: u64) -> Options {
        let cluster = Options { seconds: 20, ..Options::cluster(seed) };
        let with = |faults: &[(Fault, u64)]| BTreeMap::from_iter(faults.iter().copied());
        match self {
            Scenario::Cluster => cluster,
            Scenario::Swarm => Options::draw(seed, 3, 20, &Wanted::all()),
            Scenario::OneNode => Options::one_node(seed),
            Scenario::SmallLimits => Options {
                seconds: 10,
                clients: 3,
                tuning: Tuning { segment_bytes: 8 << 10, proposals_max: 1, ..Tuning::USUAL },
                ..cluster
            },
            Scenario::Restarts => Options {
                seconds: 10,
                faults: with(&[(Fault::Kill, 500), (Fault::Flush, 1), (Fault::SlowDisk, 1)]),
                ..Options::quiet(seed)
            },
            Scenario::Snapshots => Options {
                seconds: 10,
                accounts: 12,
                clients: 2,
                level: Level::RepeatableRead,
                pause_us_max: 50_000,
                workloads: BTreeSet::from([Workload::Append]),
                faults: with(&[(Fault::SlowDisk, 1)]),
                ..cluster
            },
            Scenario::Keys => Options {
                nodes: 4,
                clients: 2,
                pause_us_max: 50_000,
                workloads: BTreeSet::from([Workload::Keys]),
                faults: with(&[
                    (Fault::Delay, 10),
                    (Fault::Drop, 5),
                    (Fault::CallAgain, 100),
                    (Fault::Isolate, 4_000),
                    (Fault::Pause, 4_000),
                    (Fault::Transfer, 1_000),
                    (Fault::Kill, 8_000),
                    (Fault::Move, 4_000),
                    (Fault::Drift, 1),
                ]),
                ..cluster
            },
            Scenario::Topics => {
                Options { workloads: BTreeSet::from([Workload::Topics]), ..Scenario::Keys.options(seed) }
            }
            Scenario::Sums => Options { accounts: 300, seconds: 10, ..cluster },
            Scenario::IndexBuilds => Options {
                clients: 2,
                workloads: BTreeSet::new(),
                custom: Some(
                    Script::parse(include_str!("../workload/builds.sql")).expect("it is a workload").into(),
                ),
                faults: with(&[
                    (Fault::Delay, 10),
                    (Fault::CallAgain, 100),
                    (Fault::Transfer, 2_000),
                    (Fault::Split, 2_000),
                    (Fault::Kill, 20_000),
                    (Fault::Drift, 1),
                ]),
                ..cluster
            },
            Scenario::Rewrites => Options {
                pause_us_max: 50_000,
                workloads: BTreeSet::from([Workload::Rewrites]),
                faults: with(&[
                    (Fault::Delay, 10),
                    (Fault::CallAgain, 100),
                    (Fault::Transfer, 2_000),
                    (Fault::Split, 2_000),
                    (Fault::Isolate, 20_000),
                    (Fault::Kill, 10_000),
                    (Fault::Drift, 1),
                ]),
                ..cluster
            },
            Scenario::Documents => {
                Options { seconds: 20, workloads: BTreeSet::from([Workload::Documents]), ..cluster }
            }
            Scenario::Columns => Options {
                seconds: 10,
                clients: 3,
                pause_us_max: 20_000,
                workloads: BTreeSet::new(),
                custom: Some(
                    Script::parse(include_str!("../workload/on_call.sql")).expect("it is a workload").into(),
                ),
                faults: with(&[
                    (Fault::Delay, 10),
                    (Fault::CallAgain, 100),
                    (Fault::Transfer, 2_000),
                    (Fault::Split, 500),
                    (Fault::Kill, 20_000),
                    (Fault::Drift, 1),
                ]),
                ..cluster
            },
            Scenario::Log => Options {
                workloads: BTreeSet::from([Workload::Log]),
                faults: with(&[
                    (Fault::Delay, 10),
                    (Fault::Transfer, 2_000),
                    (Fault::Kill, 8_000),
                    (Fault::Drift, 1),
                ]),
                ..cluster
            },
            Scenario::Merges => Options {
                pause_us_max: [20_000, 500_000][seed as usize % 2],
                workloads: BTreeSet::from([Workload::Bank, Workload::Register]),
                faults: with(&[
                    (Fault::Split, 200),
                    (Fault::Merge, 200),
                    (Fault::Move, 400),
                    (Fault::Power, 8_000),
                    (Fault::Drop, 5),
                    (Fault::CallAgain, 100),
                    (Fault::Drift, 1),
                ]),
                ..cluster
            },
            Scenario::Resizes => Options {
                pause_us_max: 500_000,
                workloads: BTreeSet::from([Workload::Register]),
                faults: with(&[
                    (Fault::Resize, 4_000),
                    (Fault::Hibernate, 1),
                    (Fault::Isolate, 2_000),
                    (Fault::Kill, 8_000),
                ]),
                ..cluster
            },
            Scenario::Quiet => Options {
                pause_us_max: 2_000_000,
                workloads: BTreeSet::from([Workload::Bank, Workload::Register]),
                faults: with(&[
                    (Fault::Hibernate, 1),
                    (Fault::Split, 1_000),
                    (Fault::Isolate, 4_000),
                    (Fault::Kill, 4_000),
                    (Fault::Transfer, 2_000),
                ]),
                ..cluster
            },
            Scenario::OldCopies => Options {
                seconds: 60,
                pause_us_max: 500_000,
                faults: with(&[(Fault::OldCopy, 2_000)]),
                ..cluster
            },
            Scenario::Sleeps => Options {
                seconds: 24,
                accounts: 2,
                clients: 8,
                pause_us_max: 800_000,
                workloads: BTreeSet::from([Workload::Register]),
                faults: with(&[(Fault::Suspend, 2_000)]),
                ..cluster
            },
            Scenario::Contention => Options {
                accounts: 4,
                clients: 3,
                workloads: BTreeSet::from([Workload::Append]),
                faults: with(&[
                    (Fault::Delay, 10),
                    (Fault::Isolate, 2_000),
                    (Fault::Partial, 2_000),
                    (Fault::Transfer, 1_000),
                    (Fault::Kill, 4_000),
                    (Fault::Drift, 1),
                    (Fault::ClockStep, 2_000),
                ]),
                ..cluster
            },
            Scenario::Registers => Options {
                accounts: 3,
                clients: 2,
                pause_us_max: 50_000,
                workloads: BTreeSet::from([Workload::Register]),
                faults: with(&[
                    (Fault::Delay, 10),
                    (Fault::Drop, 5),
                    (Fault::Isolate, 4_000),
                    (Fault::Transfer, 1_000),
                    (Fault::Drift, 1),
                    (Fault::ClockStep, 1_000),
                    (Fault::ClockFreeze, 2_000),
                ]),
                ..cluster
            },
            // Nodes without replicas hear of timestamps by what they ask only: their clocks are the most
            // naive.
            Scenario::External => Options {
                nodes: 5,
                accounts: 3,
                clients: 3,
                level: Level::External,
                pause_us_max: 20_000,
                workloads: BTreeSet::from([Workload::Append]),
                faults: with(&[
                    (Fault::Delay, 10),
                    (Fault::Transfer, 2_000),
                    (Fault::Drift, 1),
                    (Fault::ClockStep, 1_000),
                ]),
                ..cluster
            },
            Scenario::ShortDeadlines => Options {
                accounts: 4,
                clients: 2,
                workloads: BTreeSet::from([Workload::Bank, Workload::Append]),
                faults: with(&[
                    (Fault::Delay, 10),
                    (Fault::Drop, 20),
                    (Fault::CallAgain, 100),
                    (Fault::Isolate, 2_000),
                    (Fault::Clog, 2_000),
                    (Fault::Pause, 2_000),
                    (Fault::Kill, 4_000),
                    (Fault::Tuning, 1),
                ]),
                tuning: Tuning { floor_lag_ms: 500, deadline_ms: 1_000, ..Tuning::USUAL },
                ..cluster
            },
            Scenario::EagerRecovery => Options {
                nodes: 5,
                accounts: 4,
                clients: 2,
                workloads: BTreeSet::from([Workload::Bank, Workload::Append]),
                faults: with(&[
                    (Fault::Delay, 50),
                    (Fault::Drop, 20),
                    (Fault::CallAgain, 100),
                    (Fault::Partial, 700),
                    (Fault::Clog, 1_000),
                    (Fault::Isolate, 2_000),
                    (Fault::Kill, 3_000),
                    (Fault::Drift, 1),
                ]),
                tuning: Tuning {
                    floor_lag_ms: 20,
                    deadline_ms: 1_000,
                    answer_wait_permille: 950,
                    recover_after_ms: 20,
                    ..Tuning::USUAL
                },
                ..cluster
            },
            Scenario::Leases => Options {
                nodes: 5,
                accounts: 4,
                clients: 2,
                pause_us_max: 20_000,
                workloads: BTreeSet::from([Workload::Append, Workload::Register]),
                faults: with(&[
                    (Fault::Delay, 10),
                    (Fault::Transfer, 200),
                    (Fault::Partial, 2_000),
                    (Fault::Drift, 1),
                    (Fault::ClockStep, 300),
                    (Fault::ClockFreeze, 2_000),
                    (Fault::Split, 4_000),
                ]),
                tuning: Tuning { closed_lag_ms: 10, ..Tuning::USUAL },
                ..cluster
            },
            Scenario::LateRetries => Options {
                nodes: 5,
                accounts: 4,
                clients: 2,
                pause_us_max: 20_000,
                workloads: BTreeSet::from([Workload::Append, Workload::Register]),
                faults: with(&[
                    (Fault::Drop, 150),
                    (Fault::Delay, 30),
                    (Fault::Drift, 1),
                    (Fault::ClockStep, 1_000),
                ]),
                tuning: Tuning {
                    deadline_ms: 250,
                    floor_lag_ms: 1,
                    answer_wait_permille: 999,
                    ..Tuning::USUAL
                },
                ..cluster
            },
            Scenario::Pushed => Options {
                nodes: 5,
                accounts: 4,
                clients: 3,
                workloads: BTreeSet::from([Workload::Append]),
                faults: with(&[
                    (Fault::Delay, 100),
                    (Fault::Partial, 500),
                    (Fault::Kill, 3_000),
                    (Fault::Drift, 1),
                    (Fault::ClockStep, 300),
                ]),
                tuning: Tuning { closed_lag_ms: 10, recover_after_ms: 1, ..Tuning::USUAL },
                ..cluster
            },
            Scenario::Staged => Options {
                accounts: 4,
                clients: 3,
                pause_us_max: 20_000,
                workloads: BTreeSet::from([Workload::Append, Workload::Bank]),
                faults: with(&[
                    (Fault::Delay, 30),
                    (Fault::Transfer, 1_000),
                    (Fault::Kill, 4_000),
                    (Fault::Drift, 1),
                    (Fault::ClockStep, 1_000),
                ]),
                tuning: Tuning { staged_rows: 1, ..Tuning::USUAL },
                ..cluster
            },
            Scenario::Upgrades => Options {
                pause_us_max: 50_000,
                workloads: BTreeSet::from([Workload::Append, Workload::Bank]),
                faults: with(&[(Fault::Upgrade, 4_000), (Fault::Kill, 8_000), (Fault::Transfer, 2_000)]),
                tuning: Tuning { staged_rows: 1, ..Tuning::USUAL },
                ..cluster
            },
            Scenario::DuplicateCalls => Options {
                nodes: 5,
                accounts: 4,
                clients: 3,
                workloads: BTreeSet::from([Workload::Append, Workload::Bank]),
                faults: with(&[
                    (Fault::CallAgain, 500),
                    (Fault::Drop, 20),
                    (Fault::Delay, 30),
                    (Fault::Partial, 400),
                    (Fault::Isolate, 1_500),
                    (Fault::Drift, 1),
                ]),
                tuning: Tuning {
                    answer_wait_permille: 50,
                    floor_lag_ms: 10_000,
                    recover_after_ms: 3_000,
                    ..Tuning::USUAL
                },
                ..cluster
            },
            Scenario::TruncatedLogs => Options {
                seconds: 40,
                pause_us_max: 50_000,
                faults: with(&[
                    (Fault::Rot, 1_500),
                    (Fault::Stale, 2_000),
                    (Fault::Isolate, 700),
                    (Fault::Partial, 500),
                    (Fault::Kill, 1_500),
                    (Fault::Delay, 10),
                    (Fault::Flush, 1),
                ]),
                ..cluster
            },
            Scenario::Clocks => Options {
                seconds: 40,
                faults: with(&[(Fault::ClockBeyond, 9_000), (Fault::Kill, 10_000)]),
                ..cluster
            },
            Scenario::Members => Options {
                seconds: 40,
                accounts: 12,
                pause_us_max: 50_000,
                faults: with(&[
                    (Fault::Replace, 1_000),
                    (Fault::Wipe, 16_000),
                    (Fault::Partial, 500),
                    (Fault::Isolate, 1_500),
                    (Fault::Kill, 6_000),
                    (Fault::Delay, 5),
                    (Fault::Transfer, 4_000),
                    (Fault::Drift, 1),
                ]),
                ..cluster
            },
            Scenario::Disks => Options {
                faults: with(&[
                    (Fault::Power, 4_000),
                    (Fault::SyncFails, 1_000),
                    (Fault::Eio, 4_000),
                    (Fault::Rot, 1_000),
                    (Fault::Stale, 2_000),
                    (Fault::Misdirected, 4_000),
                    (Fault::Flush, 1),
                ]),
                ..cluster
            },
        }
    }
}
