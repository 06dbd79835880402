//! Finds the problems in the facts. Names and limits are those of `packaging/monitoring/alerts.yml`, and each
//! has a section in `docs/guides/runbook.md`.

use std::time::Duration;

use isochrone_api::doctor::{NODE_NOT_SERVING, Problem};
use isochrone_backup::health::BackupHealth;
use isochrone_base::Timestamp;
use isochrone_log::slots::Slot;
use isochrone_node::cluster::mesh::{Pace, Report, Vitals};
use isochrone_placement::{Health, Misplaced};

use super::facts::{ClusterFacts, NodeFacts, Records, between};
use super::links::{faulty_links, has_only_unstable_links};
use crate::units::{bytes, count, time};

const DISK_FREE_PERCENT_MIN: u64 = 10;
const MEMORY_PERCENT_MAX: u64 = 95;
const CLOCK_OFFSET_MAX: Duration = Duration::from_millis(100);
const CERTIFICATE_SECONDS_MIN: i64 = 14 * 86_400;
const BACKUP_AGE_MAX: Duration = Duration::from_secs(26 * 3_600);
const BACKUP_OVERDUE_MAX: Duration = Duration::from_secs(2 * 3_600);
const SLOT_LAG_MAX: Duration = Duration::from_secs(3_600);
const CHANGE_TOPIC_LAG_MAX: Duration = Duration::from_secs(120);
/// A shorter delay does not make a node slow by itself.
const DELAY_NAMED_MIN: Duration = Duration::from_millis(20);
/// Shards, slots or schedules that are named. The others are counted.
const NAMED_MAX: usize = 5;

fn warning(alert: &str, what: String, remedy: impl Into<String>) -> Problem {
    Problem { alert: alert.into(), is_critical: false, what, remedy: remedy.into() }
}

fn critical(alert: &str, what: String, remedy: impl Into<String>) -> Problem {
    Problem { is_critical: true, ..warning(alert, what, remedy) }
}

/// Those of a node, and of its cluster if that is given. The critical ones come first.
pub(crate) fn problems(node: &NodeFacts, cluster: Option<&ClusterFacts>) -> Vec<Problem> {
    let mut all = cluster.map(of_shards_and_nodes).unwrap_or_default();
    all.extend(of_node(node));
    all.extend(cluster.and_then(|cluster| cluster.records.as_ref()).into_iter().flat_map(of_records));
    if let Some(cluster) = cluster {
        all.extend(of_reports(&node.live_reports(&cluster.status)));
    }
    all.sort_by_key(|problem| !problem.is_critical);
    all
}

fn listing(mut items: Vec<String>, separator: &str) -> String {
    if items.len() > NAMED_MAX {
        let more = items.drain(NAMED_MAX..).count();
        items.push(format!("and {more} more"));
    }
    items.join(separator)
}

fn of_shards_and_nodes(ClusterFacts { status, records, .. }: &ClusterFacts) -> Vec<Problem> {
    let mut all = Vec::new();
    if !status.unavailable.is_empty() {
        let mut by_reason = std::collections::BTreeMap::<_, Vec<_>>::new();
        for keys in &status.unavailable {
            let shard = keys.last_known.as_ref().map_or("unknown".into(), |at| at.shard.to_string());
            by_reason.entry(status.explain(keys)).or_default().push(shard);
        }
        let sentence = |(why, shards): (String, Vec<String>)| match shards.len() {
            1 => format!("Shard {} is {why}.", shards[0]),
            _ => format!("Shards {} are {why}.", listing(shards, ", ")),
        };
        all.push(critical(
            "IsochroneShardsUnavailable",
            listing(by_reason.into_iter().map(sentence).collect(), " "),
            "Start or reconnect the silent nodes. Only if they are lost, see \"isochrone recover --help\".",
        ));
    }
    for id in status.members() {
        if let Some(silent) = status.silent.get(&id) {
            let command = format!("isochrone node decommission {id}");
            let remedy = match status.unavailable.is_empty() {
                true => format!("{REVIVE} If it is lost, add a node with --join and run \"{command}\"."),
                false => REVIVE.into(),
            };
            let mut what = format!(
                "Node {id} is dead, stopped or cut off: it has not answered for at least {}.",
                time(*silent)
            );
            if records.as_ref().is_some_and(|records| records.lingering.contains(&id)) {
                what += " DDL and setval wait until it is back or decommissioned.";
            }
            all.push(warning("IsochroneNodeDead", what, remedy));
        } else if status.survey.nodes[&id].health == Health::Full {
            let what = format!("The disk of node {id} is full.");
            all.push(critical("IsochroneDiskFilling", what, DISK_REMEDY));
        }
    }
    if let shards @ 1.. = status.under_replicated().count() {
        all.push(warning(
            "IsochroneShardsUnderReplicated",
            format!("Replicas are missing for {}.", count(shards, "shard")),
            "Stop no other node. The column \"state\" of isochrone.placement says what each shard waits for.",
        ));
    }
    let lasting = status.survey.misplaced().into_iter().filter(|keys| keys.obstacle.is_lasting());
    let sentence = |keys: Misplaced| {
        format!("Shard {} is outside {}: {}.", keys.shard, keys.residency, keys.obstacle.words())
    };
    let mut lasting = Vec::from_iter(lasting.map(sentence));
    lasting.dedup();
    if !lasting.is_empty() {
        let remedy =
            "See isochrone.misplaced. Start nodes that meet the constraints, or configure the zone again.";
        all.push(warning("IsochroneRowsMisplaced", listing(lasting, " "), remedy));
    }
    all
}

/// Slow nodes, and then faulty links, of which there can be many.
fn of_reports(reports: &[Report]) -> Vec<Problem> {
    let mut all = Vec::from_iter(reports.iter().filter_map(|report| of_pace(report, reports)));
    for (ends, found) in faulty_links(reports) {
        all.push(warning(
            "IsochroneLinkFaulty",
            found.describe(ends),
            "Check the network and the firewalls between the two, in both directions. Stop no relay.",
        ));
    }
    all
}

pub(super) fn of_pace(report: &Report, reports: &[Report]) -> Option<Problem> {
    let Report { node, vitals, .. } = report;
    // The node's figure and the lower median of its peers', as far as they have one.
    let compare = |words: &str, figure: fn(&Vitals) -> Option<Duration>| {
        let peers = reports.iter().filter(|peer| peer.node != *node);
        let mut figures = Vec::from_iter(peers.filter_map(|peer| figure(&peer.vitals)));
        figures.sort_unstable();
        match (figure(vitals), figures.get(figures.len().saturating_sub(1) / 2)) {
            (Some(own), Some(usual)) => {
                format!(": {words} {}, against {} on its peers", time(own), time(*usual))
            }
            (Some(own), None) => format!(": {words} {}", time(own)),
            (None, _) => String::new(),
        }
    };
    let lateness = || compare("its answers are late by", |of| Some(of.delay));
    match vitals.pace {
        Pace::Normal | Pace::Recovering => None,
        Pace::SlowDisk => Some(warning(
            "IsochroneSlowDisk",
            format!("The disk of node {node} is slow{}.", compare("a sync takes", |of| of.sync)),
            "Look for a throttled volume, a failing disk or another writer, for example with \"iostat -x\".",
        )),
        Pace::Delayed if has_only_unstable_links(report) => {
            let mut what = format!("All links of node {node} are unstable.");
            let mut remedy =
                String::from("Check its network interface, cable and switch port for packet loss.");
            // A starved processor stalls links too.
            if vitals.delay >= DELAY_NAMED_MIN {
                what += &format!(" It is also slow{}.", lateness());
                remedy += " If they are sound, check that it gets enough processor time.";
            }
            Some(warning("IsochroneSlowNode", what, remedy))
        }
        Pace::Delayed => Some(warning(
            "IsochroneSlowNode",
            format!("Node {node} is slow{}.", lateness()),
            "Check its machine for a processor quota, other busy processes, swapping and a full network.",
        )),
    }
}

const REVIVE: &str = "Start it, or repair its network.";
const DISK_REMEDY: &str =
    "Enlarge the disk or add a node. Drop unread slots, purge dropped tables, and lower gc.ttlseconds.";

pub(super) fn of_node(node: &NodeFacts) -> Vec<Problem> {
    let (mut all, name) = (Vec::new(), node.id.map_or("this node".into(), |id| format!("node {id}")));
    if let Some(refusal) = &node.refusal {
        let (why, hint) = refusal.split_once('\n').unwrap_or((refusal, "Its log may say more."));
        all.push(critical(NODE_NOT_SERVING, format!("Clients cannot use {name}: {why}."), hint));
    }
    if let Some((free, size)) = node.disk.filter(|(free, size)| *free < size / 100 * DISK_FREE_PERCENT_MIN) {
        let what = format!("The disk of {name} has {} of {} free.", bytes(free), bytes(size));
        all.push(warning("IsochroneDiskFilling", what, DISK_REMEDY));
    }
    let (held, limit) = node.memory;
    if held > limit / 100 * MEMORY_PERCENT_MAX {
        all.push(warning(
            "IsochroneMemoryHigh",
            format!("The process of {name} holds {} of the {} that it may.", bytes(held), bytes(limit)),
            "Look for large statements in isochrone.sessions, or raise --memory.",
        ));
    }
    if node.clock_offset > CLOCK_OFFSET_MAX {
        all.push(warning(
            "IsochroneClockOffset",
            format!("The clock of {name} is at least {} from the others.", time(node.clock_offset)),
            "Check its time daemon, for example with \"chronyc tracking\".",
        ));
    }
    for (file, expiry) in &node.certificates {
        let left = expiry - (node.now.micros() / 1_000_000) as i64;
        if left < CERTIFICATE_SECONDS_MIN {
            let when = match u64::try_from(left) {
                Ok(seconds) => format!("expires in {}", time(Duration::from_secs(seconds))),
                Err(_) => "has expired".into(),
            };
            all.push(warning(
                "IsochroneCertificateExpiring",
                format!("The certificate {file} of {name} {when}."),
                "Replace the file. The node reads it again within 10 s.",
            ));
        }
    }
    if node.is_compaction_behind {
        all.push(warning(
            "IsochroneCompactionBehind",
            format!("Compaction is behind on {name}, so bulk writes wait."),
            "This is normal during a large load. If it lasts, give the node more memory or a faster disk.",
        ));
    }
    all
}

fn of_backups(backups: &BackupHealth, now: Timestamp) -> Vec<Problem> {
    let (mut all, age) = (Vec::new(), |of| between(of, now));
    let overdue = backups.schedules.iter().filter(|schedule| age(schedule.due) > BACKUP_OVERDUE_MAX);
    let overdue = Vec::from_iter(overdue.map(|s| format!("{:?} by {}", s.name, time(age(s.due)))));
    if !overdue.is_empty() {
        let what = format!("The backups of these schedules are overdue: {}.", listing(overdue, ", "));
        all.push(warning("IsochroneBackupOld", what, "Read SHOW SCHEDULES, and run BACKUP."));
    } else if let Some(last) = backups.last_success.filter(|last| age(*last) > BACKUP_AGE_MAX) {
        let what = format!("The last backup is {} old.", time(age(last)));
        all.push(warning("IsochroneBackupOld", what, "Run BACKUP, and check what should have run it."));
    }
    let failing = backups.schedules.iter().filter(|schedule| schedule.failed.is_some());
    let failing = Vec::from_iter(failing.map(|schedule| format!("{:?}", schedule.name)));
    if !failing.is_empty() {
        let what = format!("The last backup of these schedules has failed: {}.", listing(failing, ", "));
        all.push(warning("IsochroneBackupFailed", what, "Read the error in SHOW SCHEDULES."));
    }
    if let Some(failed) = backups.failed_statement {
        all.push(warning(
            "IsochroneBackupFailed",
            format!("A backup that began {} ago has failed.", time(age(failed))),
            "Read its error in isochrone.jobs, and run it again.",
        ));
    }
    all
}

fn of_records(records: &Records) -> Vec<Problem> {
    let (mut all, age) = (of_backups(&records.backups, records.read), |of| between(of, records.read));
    let (of_topics, others): (Vec<_>, Vec<_>) =
        records.slots.iter().partition(|slot| Slot::topic_in(&slot.name).is_some());
    if let Some(lag) =
        of_topics.iter().map(|slot| age(slot.position)).max().filter(|lag| *lag > CHANGE_TOPIC_LAG_MAX)
    {
        let what = format!("A change topic is {} behind its table.", time(lag));
        all.push(warning("IsochroneChangeTopicBehind", what, "Read its error in isochrone.jobs."));
    }
    let lagging = others.iter().filter(|slot| age(slot.position) > SLOT_LAG_MAX);
    let lagging =
        Vec::from_iter(lagging.map(|slot| format!("{} by {}", slot.name, time(age(slot.position)))));
    if !lagging.is_empty() {
        all.push(warning(
            "IsochroneSlotLagging",
            format!("Replication slots lag and keep old versions on disk: {}.", listing(lagging, ", ")),
            "Start their consumers, or drop them with pg_drop_replication_slot.",
        ));
    }
    let failing = records.subscriptions.iter().filter(|(_, is_failing)| **is_failing);
    let failing = Vec::from_iter(failing.map(|(name, _)| format!("{name:?}")));
    if !failing.is_empty() {
        let what = format!("These subscriptions are held up by an error: {}.", listing(failing, ", "));
        all.push(warning("IsochroneSubscriptionFailing", what, "Read the error in isochrone.jobs."));
    }
    all
}

#[cfg(test)]
mod tests {
    use isochrone_backup::health::ScheduleHealth;
    use isochrone_node::cluster::mesh::LinkState;

    use super::*;
    use crate::monitor::links::tests::{flapping, healthy, set};

    fn hour(n: u64) -> Timestamp {
        Timestamp::from_micros(n * 3_600_000_000)
    }

    fn alerts(problems: Vec<Problem>) -> Vec<String> {
        let rules = include_str!("../../../../packaging/monitoring/alerts.yml");
        let is_rule = |alert: &String| assert!(rules.contains(&format!("- alert: {alert}\n")), "{alert}");
        problems.into_iter().map(|problem| problem.alert).inspect(is_rule).collect()
    }

    #[test]
    fn a_node_has_a_problem_only_past_its_limit() {
        let facts = |past: u64| NodeFacts {
            now: hour(1),
            refusal: (past > 0).then(|| "its clock is wrong".into()),
            disk: Some((100 - past, 1_000)),
            memory: (950 + past, 1_000),
            clock_offset: Duration::from_millis(100 + past),
            certificates: vec![("node.crt", 3_600 + 14 * 86_400 - past as i64)],
            is_compaction_behind: past > 0,
            ..NodeFacts::default()
        };
        assert_eq!(of_node(&facts(0)), []);
        let expected = [
            "NodeNotServing",
            "DiskFilling",
            "MemoryHigh",
            "ClockOffset",
            "CertificateExpiring",
            "CompactionBehind",
        ];
        assert_eq!(alerts(of_node(&facts(1))), expected.map(|name| format!("Isochrone{name}")));
    }

    #[test]
    fn a_slow_node_is_named_with_its_figure_and_that_of_its_peers() {
        let mut reports = healthy(4);
        for (report, (sync, delay)) in reports.iter_mut().zip([(300, 2), (5, 250), (3, 7), (4, 6)]) {
            report.vitals.sync = Some(Duration::from_millis(sync));
            report.vitals.delay = Duration::from_millis(delay);
        }
        reports[2].vitals.pace = Pace::Recovering;
        assert_eq!(of_reports(&reports), []);
        reports[0].vitals.pace = Pace::SlowDisk;
        reports[1].vitals.pace = Pace::Delayed;
        set(&mut reports, 3, 4, LinkState::Down, Some(1));
        let found = of_reports(&reports);
        assert_eq!(
            found[0].what,
            "The disk of node 1 is slow: a sync takes 300 ms, against 4 ms on its peers."
        );
        assert_eq!(
            found[1].what,
            "Node 2 is slow: its answers are late by 250 ms, against 6 ms on its peers."
        );
        assert_eq!(alerts(found), ["IsochroneSlowDisk", "IsochroneSlowNode", "IsochroneLinkFaulty"]);
        assert_eq!(of_reports(&reports[..1])[0].what, "The disk of node 1 is slow: a sync takes 300 ms.");
    }

    #[test]
    fn flapping_links_are_not_blamed_on_the_processor() {
        let mut reports = flapping();
        reports[0].vitals.delay = Duration::from_millis(1);
        let found = of_reports(&reports);
        assert_eq!(found[0].what, "All links of node 1 are unstable.");
        assert!(!found[0].remedy.contains("processor"));
        assert_eq!(alerts(found), ["IsochroneSlowNode"]);

        reports[0].vitals.delay = Duration::from_millis(200);
        set(&mut reports, 1, 2, LinkState::Down, None);
        let found = of_reports(&reports);
        assert!(found[0].what.contains("unstable. It is also slow: its answers are late by 200 ms"));
        assert!(found[0].remedy.contains("processor"));

        set(&mut reports, 1, 2, LinkState::Up, None);
        assert!(of_reports(&reports)[0].what.starts_with("Node 1 is slow"));
    }

    #[test]
    fn backups_and_slots_are_judged_by_their_age() {
        let records = |now, failed| {
            let mut slot = Slot::default();
            slot.position = hour(35);
            let mut backups = BackupHealth::default();
            (backups.last_success, backups.failed_statement) = (Some(hour(10)), failed);
            let subscriptions = [("sound".to_owned(), false)].into();
            Records {
                read: hour(now),
                backups,
                slots: vec![slot],
                subscriptions,
                lingering: Default::default(),
            }
        };
        assert_eq!(of_records(&records(36, None)), []);
        let expected = ["IsochroneBackupOld", "IsochroneBackupFailed", "IsochroneSlotLagging"];
        assert_eq!(alerts(of_records(&records(37, Some(hour(11))))), expected);
        for (failed, due, expected) in [(None, hour(34), &[][..]), (Some(hour(33)), hour(33), &expected[..2])]
        {
            let mut scheduled = records(36, None);
            scheduled.backups.schedules.push(ScheduleHealth { name: "nightly".into(), failed, due });
            assert_eq!(alerts(of_records(&scheduled)), expected);
        }
        let mut of_topic = records(36, None);
        of_topic.slots[0].name = Slot::name_for_topic(1, 2);
        assert_eq!(alerts(of_records(&of_topic)), ["IsochroneChangeTopicBehind"]);
        let mut subscribed = records(36, None);
        subscribed.subscriptions.insert("stuck".into(), true);
        assert_eq!(alerts(of_records(&subscribed)), ["IsochroneSubscriptionFailing"]);
    }
}
