# A Prometheus configuration for one cluster. Put the cluster's ca.crt beside it, and a token from
# `isochrone cert monitor prometheus >token`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: isochrone
    scheme: https
    # Every node's certificate has this name, whatever its address.
    tls_config: {ca_file: ca.crt, server_name: node.isochrone.internal}
    authorization: {credentials_file: token}
    static_configs:
      - targets: ["node1:8433", "node2:8433", "node3:8433"]
