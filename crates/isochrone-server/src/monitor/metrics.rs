//! The facts in Prometheus's text format. They are written at each scrape and not recorded, so the series of a
//! dropped slot ends.

use isochrone_base::Timestamp;
use isochrone_node::cluster::mesh::{Link, LinkState, Pace, Report};
use isochrone_placement::Status;
use isochrone_sched::{LATENCY_BOUNDS_US, Latencies};

use super::facts::{ClusterFacts, NodeFacts, Records, between};
use super::links::{ends, faulty_links};

/// Describes the node's counters of partial failures. They start at 0, so that a first event is an increase.
pub(crate) fn describe_counters() {
    const RELAYED: &str = "isochrone_relayed_total";
    const TRANSFERS: &str = "isochrone_slow_node_transfers_total";
    metrics::describe_counter!(RELAYED, "messages and calls that this node passed on for other nodes");
    metrics::describe_counter!(TRANSFERS, "leaderships that this node gave away because it was slow");
    metrics::counter!(RELAYED).increment(0);
    metrics::counter!(TRANSFERS).increment(0);
}

#[derive(Default)]
struct Page(String);

/// The labels of a series as they are written, and its value.
type Series = (String, f64);

fn only(value: f64) -> Option<Series> {
    Some((String::new(), value))
}

fn escaped(text: &str) -> String {
    text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")
}

fn labelled(label: &str, text: &str, value: f64) -> Series {
    (format!("{{{label}=\"{}\"}}", escaped(text)), value)
}

fn seconds(moment: Option<Timestamp>) -> Option<Series> {
    only(moment.map_or(0.0, |moment| (moment.micros() / 1_000) as f64 / 1e3))
}

impl Page {
    fn family(&mut self, name: &str, kind: &str, help: &str, all: impl IntoIterator<Item = Series>) {
        self.0 += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
        all.into_iter().for_each(|(suffix, value)| self.0 += &format!("{name}{suffix} {value}\n"));
    }

    fn gauge(&mut self, name: &str, help: &str, all: impl IntoIterator<Item = Series>) {
        self.family(name, "gauge", help, all);
    }

    fn histogram(&mut self, name: &str, help: &str, latencies: &Latencies) {
        let bounds = LATENCY_BOUNDS_US.iter().map(|us| (*us as f64 / 1e6).to_string()).chain(["+Inf".into()]);
        let buckets = bounds.zip(latencies.counts).scan(0, |below, (bound, count)| {
            *below += count;
            Some((format!("_bucket{{le=\"{bound}\"}}"), *below as f64))
        });
        let totals =
            [("_sum".into(), latencies.sum_us as f64 / 1e6), ("_count".into(), latencies.count() as f64)];
        self.family(name, "histogram", help, buckets.chain(totals));
    }

    fn node(&mut self, node: &NodeFacts) {
        let (serves, (held, limit)) = (node.refusal.is_none(), node.memory);
        self.gauge(
            "isochrone_node_serving",
            "1 while this node serves clients",
            only(f64::from(u8::from(serves))),
        );
        self.gauge(
            "isochrone_kafka_consumer_lag",
            "records that a group has not committed, by group and topic, at the coordinator",
            node.consumer_lags.iter().map(|(group, topic, lag)| {
                (format!("{{group=\"{}\",topic=\"{}\"}}", escaped(group), escaped(topic)), *lag as f64)
            }),
        );
        self.histogram("isochrone_sql_statement_seconds", "the duration of statements", &node.latencies);
        let [free, size] = [node.disk.map(|d| d.0), node.disk.map(|d| d.1)].map(|bytes| only(bytes? as f64));
        self.gauge("isochrone_disk_free_bytes", "free space on the disk of the data directory", free);
        self.gauge("isochrone_disk_capacity_bytes", "the size of the disk of the data directory", size);
        self.gauge(
            "isochrone_memory_resident_bytes",
            "resident memory of the process, without mapped files",
            only(held as f64),
        );
        self.gauge(
            "isochrone_memory_limit_bytes",
            "the resident memory above which statements are refused",
            only(limit as f64),
        );
        self.gauge(
            "isochrone_clock_offset_seconds",
            "how far this node's clock is at least from those of most other nodes",
            only(node.clock_offset.as_secs_f64()),
        );
        self.gauge(
            "isochrone_certificate_expiry_timestamp_seconds",
            "when each certificate in use expires, by file",
            node.certificates.iter().map(|(file, expiry)| labelled("file", file, *expiry as f64)),
        );
    }

    /// Only this node's links and vitals, or a cluster's series would grow with the cube of its nodes.
    fn mesh(&mut self, Report { node, links, vitals, .. }: &Report, reports: &[Report]) {
        let mut faulty = faulty_links(reports);
        // No survey has confirmed that these nodes are up, so only lasting faults count.
        faulty.retain(|_, found| found.is_relayed());
        let series = |link: &Link, value: f64| {
            let (a, b) = ends(*node, link.to);
            labelled("link", &format!("{a}-{b}"), value)
        };
        self.gauge(
            "isochrone_link_faulty",
            "1 while messages between this node and a live peer go through a relay, by link, such as 1-2",
            links.iter().map(|link| series(link, faulty.contains_key(&ends(*node, link.to)).into())),
        );
        let measured =
            links.iter().filter(|link| link.state != LinkState::Down && !link.round_trip.is_zero());
        self.gauge(
            "isochrone_link_round_trip_seconds",
            "the round trip of each direct link of this node that answers",
            measured.map(|link| series(link, link.round_trip.as_secs_f64())),
        );
        self.gauge(
            "isochrone_disk_slow",
            "1 while this node's syncs take much longer than those of its peers",
            only((vitals.pace == Pace::SlowDisk).into()),
        );
        self.gauge(
            "isochrone_node_delayed",
            "1 while this node answers much later or less steadily than its peers",
            only((vitals.pace == Pace::Delayed).into()),
        );
        self.gauge(
            "isochrone_node_delay_seconds",
            "how late this node answers",
            only(vitals.delay.as_secs_f64()),
        );
        self.gauge(
            "isochrone_processor_use_ratio",
            "the share of its cores that the process has used lately, from 0 to 1",
            only(vitals.processor_percent as f64 / 100.0),
        );
    }

    fn cluster(&mut self, status: &Status, now: Timestamp) {
        let state = |id| if status.is_up(id) { status.survey.nodes[&id].state() } else { "dead" };
        let nodes = ["live", "draining", "disk full", "replaced", "decommissioning", "dead"].map(|name| {
            labelled("state", name, status.members().filter(|id| state(*id) == name).count() as f64)
        });
        self.gauge(
            "isochrone_cluster_nodes",
            "the nodes of the cluster as this one sees them, by state",
            nodes,
        );
        let (led, unavailable) = (status.survey.shards.len(), status.unavailable.len());
        self.gauge("isochrone_cluster_shards", "the shards of the cluster", only((led + unavailable) as f64));
        self.gauge(
            "isochrone_cluster_shards_unavailable",
            "shards for which no leader answers",
            only(unavailable as f64),
        );
        self.gauge(
            "isochrone_cluster_shards_underreplicated",
            "shards with a leader that have a dead voter or too few voters",
            only(status.under_replicated().count() as f64),
        );
        self.gauge(
            "isochrone_cluster_ranges_misplaced",
            "pinned ranges with a replica outside their constraints that need an operator",
            only(status.survey.misplaced().iter().filter(|keys| keys.obstacle.is_lasting()).count() as f64),
        );
        self.gauge(
            "isochrone_cluster_survey_age_seconds",
            "the age of the figures about nodes and shards",
            only(between(status.survey.now, now).as_secs_f64()),
        );
    }

    fn records(&mut self, records: &Records, now: Timestamp) {
        self.gauge(
            "isochrone_cluster_records_age_seconds",
            "the age of the figures about backups and slots, which need a majority",
            only(between(records.read, now).as_secs_f64()),
        );
        self.gauge(
            "isochrone_backup_last_success_timestamp_seconds",
            "the moment that the newest backup of any database holds, or 0",
            seconds(records.backups.last_success),
        );
        self.gauge(
            "isochrone_backup_last_failure_timestamp_seconds",
            "the start of the newest backup that is listed as failed, or 0",
            seconds(records.backups.last_failure),
        );
        let schedules = || records.backups.schedules.iter();
        let failures =
            schedules().map(|s| (&*s.name, s.failed)).chain([("", records.backups.failed_statement)]);
        self.gauge(
            "isochrone_backup_failing",
            "1 if a schedule's last backup has failed; the empty name stands for BACKUP statements",
            failures.map(|(name, failed)| labelled("schedule", name, failed.is_some().into())),
        );
        self.gauge(
            "isochrone_backup_overdue_seconds",
            "how long each schedule has lacked a backup that was due",
            schedules().map(|s| labelled("schedule", &s.name, between(s.due, records.read).as_secs_f64())),
        );
        let slots = || records.slots.iter();
        self.gauge(
            "isochrone_slot_lag_seconds",
            "how far each replication slot is behind, except those of backups",
            slots().map(|s| labelled("slot", &s.name, between(s.position, records.read).as_secs_f64())),
        );
        self.gauge(
            "isochrone_slot_lag_bytes",
            "the estimated growth of the data since each replication slot fell behind",
            slots().map(|s| labelled("slot", &s.name, s.lag_bytes() as f64)),
        );
        self.gauge(
            "isochrone_subscription_failing",
            "1 if an enabled subscription of this name is held up by an error",
            records.subscriptions.iter().map(|(name, fails)| labelled("subscription", name, (*fails).into())),
        );
    }
}

pub(super) fn render(node: &NodeFacts, cluster: Option<&ClusterFacts>) -> String {
    let mut page = Page::default();
    page.node(node);
    if let Some(own) = node.reports.iter().find(|report| Some(report.node) == node.id) {
        page.mesh(own, &node.reports);
    }
    if let Some(ClusterFacts { status, records, .. }) = cluster {
        page.cluster(status, node.now);
        records.iter().for_each(|records| page.records(records, node.now));
    }
    page.0
}

#[cfg(test)]
mod tests {
    use isochrone_base::NodeId;

    use super::*;
    use crate::monitor::links::tests::{healthy, set};

    #[test]
    fn a_node_exports_its_own_links_and_pace() {
        let mut reports = healthy(3);
        set(&mut reports, 2, 1, LinkState::Down, Some(3));
        set(&mut reports, 2, 3, LinkState::Down, None);
        reports[0].vitals.pace = Pace::SlowDisk;
        reports[2].vitals.pace = Pace::Delayed;
        let pages = [1, 2, 3].map(|id| {
            render(
                &NodeFacts { id: Some(NodeId(id)), reports: reports.clone(), ..NodeFacts::default() },
                None,
            )
        });
        let have = |line: &str| pages.each_ref().map(|page| page.contains(&format!("\nisochrone_{line}")));
        assert_eq!(have("link_faulty{link=\"1-2\"} 1\n"), [true, true, false]);
        assert_eq!(have("link_faulty{link=\"2-3\"} 0\n"), [false, true, true]);
        assert_eq!(have("link_round_trip_seconds{link=\"1-2\"}"), [true, false, false]);
        assert_eq!(have("disk_slow 1\n"), [true, false, false]);
        assert_eq!(have("node_delayed 1\n"), [false, false, true]);
    }
}
