# Prometheus alerting rules for Isochrone. Each alert has a section of its name in docs/guides/runbook.md.
# All nodes report the same cluster, so those alerts are grouped by job: give each cluster a job of its own,
# whose name begins with "isochrone".
groups:
  - name: isochrone
    rules:
      - alert: IsochroneNodeDead
        expr: max by (job) (isochrone_cluster_nodes{state="dead"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes of {{ $labels.job }} do not answer their peers."
      - alert: IsochroneNodeNotServing
        expr: isochrone_node_serving == 0 or up{job=~"isochrone.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not serve clients, or cannot be scraped."
      - alert: IsochroneShardsUnavailable
        expr: max by (job) (isochrone_cluster_shards_unavailable) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} shards of {{ $labels.job }} have no leader."
      - alert: IsochroneShardsUnderReplicated
        expr: max by (job) (isochrone_cluster_shards_underreplicated) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} shards of {{ $labels.job }} lack replicas."
      - alert: IsochroneRowsMisplaced
        expr: max by (job) (isochrone_cluster_ranges_misplaced) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} pinned ranges of {{ $labels.job }} are stored outside their constraints."
      # These three faults can come and go, so a short recovery does not start their wait again.
      - alert: IsochroneLinkFaulty
        expr: max by (job, link) (max_over_time(isochrone_link_faulty[1m])) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The link between nodes {{ $labels.link }} of {{ $labels.job }} is cut, unstable or slow."
      - alert: IsochroneSlowDisk
        expr: max_over_time(isochrone_disk_slow[1m]) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} syncs much more slowly than those of its peers."
      - alert: IsochroneSlowNode
        expr: max_over_time(isochrone_node_delayed[1m]) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} answers much later or less steadily than its peers."
      - alert: IsochroneStatementsSlow
        expr: histogram_quantile(0.99, sum by (job, le) (rate(isochrone_sql_statement_seconds_bucket[5m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One statement in a hundred takes over {{ $value | humanizeDuration }} in {{ $labels.job }}."
      - alert: IsochroneDiskFilling
        expr: isochrone_disk_free_bytes / isochrone_disk_capacity_bytes < 0.1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} free."
      - alert: IsochroneMemoryHigh
        expr: isochrone_memory_resident_bytes / isochrone_memory_limit_bytes > 0.95
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} holds {{ $value | humanizePercentage }} of its memory."
      - alert: IsochroneCompactionBehind
        expr: max_over_time(isochrone_storage_l0_runs[1m]) >= 12
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Bulk writes on {{ $labels.instance }} wait for compaction."
      - alert: IsochroneClockOffset
        expr: isochrone_clock_offset_seconds > 0.1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}."
      - alert: IsochroneCertificateExpiring
        expr: isochrone_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.file }} of {{ $labels.instance }} expires within 14 days."
      - alert: IsochroneBackupOld
        expr: >-
          max by (job, schedule) (isochrone_backup_overdue_seconds) > 2 * 3600
          or time() - max by (job) (isochrone_backup_last_success_timestamp_seconds) > 26 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A backup of {{ $labels.job }}{{ with $labels.schedule }} ({{ . }}){{ end }} is overdue."
      - alert: IsochroneBackupFailed
        expr: max by (job, schedule) (isochrone_backup_failing) > 0
        labels: {severity: warning}
        annotations:
          summary: "A backup of {{ $labels.job }}{{ with $labels.schedule }} ({{ . }}){{ end }} has failed."
      - alert: IsochroneChangeTopicBehind
        expr: min by (job, slot) (isochrone_slot_lag_seconds{slot=~"isochrone_topic_.*"}) > 120
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A change topic of {{ $labels.job }} is {{ $value | humanizeDuration }} behind its table."
      - alert: IsochroneChangeEventShortened
        expr: sum by (job) (increase(isochrone_topic_shortened_events_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "An event of a change topic of {{ $labels.job }} was too large, and lacks values."
      - alert: IsochroneSubscriptionFailing
        expr: max by (job, subscription) (isochrone_subscription_failing) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The subscription {{ $labels.subscription }} of {{ $labels.job }} is held up by an error."
      - alert: IsochroneSlotLagging
        expr: min by (job, slot) (isochrone_slot_lag_seconds{slot!~"isochrone_topic_.*"}) > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The slot {{ $labels.slot }} of {{ $labels.job }} is {{ $value | humanizeDuration }} behind."
