//! The alerts and the dashboard use metrics that exist, and each alert has its section in the runbook.

use crate::repository::root;
use crate::text::{assert_none, words};

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

#[test]
fn alerts_and_sections_of_the_runbook_match() {
    let [rules, runbook] = ["packaging/monitoring/alerts.yml", "docs/guides/runbook.md"].map(read);
    let alerts = Vec::from_iter(rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")));
    assert!(!alerts.is_empty());
    let (runbook, _) = runbook.split_once("\n## Incidents").unwrap();
    assert_eq!(alerts, Vec::from_iter(runbook.lines().filter_map(|line| line.strip_prefix("### "))));
}

#[test]
fn alerts_and_the_dashboard_use_documented_metrics() {
    let used = read("packaging/monitoring/alerts.yml") + &read("packaging/monitoring/dashboard.json");
    // This is a pattern for the names of slots.
    let used = used.replace("\"isochrone_topic_.*\"", "");
    let known = read("docs/reference/metrics.md");
    let is_known = |name: &str| {
        let family = name.strip_suffix("_bucket").or(name.strip_suffix("_count")).unwrap_or(name);
        known.contains(&format!("`{family}`"))
    };
    assert_none(
        "unknown metrics",
        words(&used).filter(|word| word.starts_with("isochrone_") && !is_known(word)),
    );
}
