# Three Isochrone nodes on one machine, to try a cluster:
#
#   ISOCHRONE_INITIAL_PASSWORD=.. docker compose -f packaging/compose.yaml up
#   psql -h 127.0.0.1 -p 5433 -U root isochrone
#
# Clients of Kafka and etcd need TLS and a login; see docs/guides/deployment.md.
# They are given the published ports.
name: isochrone

x-image: &image
  build: {context: .., dockerfile: packaging/Containerfile}
  read_only: true

x-node: &node
  <<: *image
  command: [start]
  restart: unless-stopped
  stop_grace_period: 60s
  mem_limit: 2g
  depends_on:
    authority: {condition: service_completed_successfully}

x-environment: &environment
  ISOCHRONE_DATA: /data
  ISOCHRONE_SQL: 0.0.0.0:5433
  ISOCHRONE_HTTP: 0.0.0.0:8433
  ISOCHRONE_KAFKA: 0.0.0.0:9092
  ISOCHRONE_ETCD: 0.0.0.0:2379
  ISOCHRONE_CLUSTER: 0.0.0.0:7433
  ISOCHRONE_JOIN: node1:7433,node2:7433,node3:7433
  ISOCHRONE_INIT: "true"
  ISOCHRONE_CERTS_FROM: /authority
  ISOCHRONE_INITIAL_PASSWORD: ${ISOCHRONE_INITIAL_PASSWORD:?set it to a password for root}
  ISOCHRONE_INITIAL_DATABASE: ${ISOCHRONE_INITIAL_DATABASE:-}

services:
  authority:
    <<: *image
    command: [cert, authority, --if-missing, /data]
    volumes: ["authority:/data"]
  node1:
    <<: *node
    environment:
      <<: *environment
      ISOCHRONE_ADVERTISE: node1:7433
      ISOCHRONE_ADVERTISE_KAFKA: 127.0.0.1:9092
      ISOCHRONE_ADVERTISE_ETCD: 127.0.0.1:2379
    volumes: ["node1:/data", "authority:/authority:ro"]
    ports: ["127.0.0.1:5433:5433", "127.0.0.1:8433:8433", "127.0.0.1:9092:9092", "127.0.0.1:2379:2379"]
  node2:
    <<: *node
    environment:
      <<: *environment
      ISOCHRONE_ADVERTISE: node2:7433
      ISOCHRONE_ADVERTISE_KAFKA: 127.0.0.1:9093
      ISOCHRONE_ADVERTISE_ETCD: 127.0.0.1:2380
    volumes: ["node2:/data", "authority:/authority:ro"]
    ports: ["127.0.0.1:5434:5433", "127.0.0.1:8434:8433", "127.0.0.1:9093:9092", "127.0.0.1:2380:2379"]
  node3:
    <<: *node
    environment:
      <<: *environment
      ISOCHRONE_ADVERTISE: node3:7433
      ISOCHRONE_ADVERTISE_KAFKA: 127.0.0.1:9094
      ISOCHRONE_ADVERTISE_ETCD: 127.0.0.1:2381
    volumes: ["node3:/data", "authority:/authority:ro"]
    ports: ["127.0.0.1:5435:5433", "127.0.0.1:8435:8433", "127.0.0.1:9094:9092", "127.0.0.1:2381:2379"]

volumes:
  authority:
  node1:
  node2:
  node3:
