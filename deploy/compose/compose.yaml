# Three nodes with Prometheus and Grafana on one machine, to try a cluster: HTTP on 127.0.0.1:4001 to 4003,
# Prometheus on 9090 and Grafana on 3000. Clients need a token, and there is no TLS. From the top of the repository:
#
#   echo "$(head -c 32 /dev/urandom | base64)" > deploy/compose/cluster-secret
#   docker build -f deploy/docker/Dockerfile -t concord .
#   docker run --rm concord token generate > deploy/compose/root-token
#   docker compose -f deploy/compose/compose.yaml up --detach --wait
#   concord --endpoints 127.0.0.1:4001 --token-file deploy/compose/root-token members
#   echo CONCORD_CLUSTER_ALLOW_NEW=false > deploy/compose/.env
#   docker compose -f deploy/compose/compose.yaml up --detach --wait      # restarts all nodes with that setting
#
# Set CONCORD_CLUSTER_ALLOW_NEW to false once the cluster exists, as the line with `.env` does. Otherwise the nodes form
# an empty cluster after the loss of all volumes. All files in this folder read `.env`, so remove it for a new cluster.
#
# A node whose volume is damaged or removed gets its data from the other two, and keeps its id.

name: concord

x-node: &node
  image: concord
  # The first service builds it.
  pull_policy: never
  # With `on-failure`, the nodes would stay down after a reboot.
  restart: unless-stopped
  stop_grace_period: 30s
  secrets: [cluster-secret, root-token]

x-settings: &settings
  # Only if it is set: `true` would allow an empty cluster also beside backups.
  CONCORD_CLUSTER_ALLOW_NEW:
  CONCORD_PEERS_LISTEN: 0.0.0.0:4100
  CONCORD_PEERS_SEEDS: concord-1:4100,concord-2:4100,concord-3:4100
  CONCORD_PEERS_SECRET_FILE: /run/secrets/cluster-secret
  CONCORD_AUTH_MODE: "on"
  CONCORD_AUTH_ROOT_TOKEN_FILE: /run/secrets/root-token
  CONCORD_HTTP_ALLOWED_HOSTS: concord-1,concord-2,concord-3
  # For Prometheus, which has no token. This port is not published.
  CONCORD_METRICS_LISTEN: 0.0.0.0:9568
  CONCORD_METRICS_PUBLIC: "true"
  CONCORD_LOGGING_FORMAT: json

services:
  concord-1:
    <<: *node
    environment: { <<: *settings, CONCORD_NODE_ID: 1, CONCORD_PEERS_ADVERTISE: "concord-1:4100" }
    build: { context: ../.., dockerfile: deploy/docker/Dockerfile }
    ports: ["127.0.0.1:4001:4000"]
    volumes: ["data-1:/data"]
  concord-2:
    <<: *node
    environment: { <<: *settings, CONCORD_NODE_ID: 2, CONCORD_PEERS_ADVERTISE: "concord-2:4100" }
    ports: ["127.0.0.1:4002:4000"]
    volumes: ["data-2:/data"]
  concord-3:
    <<: *node
    environment: { <<: *settings, CONCORD_NODE_ID: 3, CONCORD_PEERS_ADVERTISE: "concord-3:4100" }
    ports: ["127.0.0.1:4003:4000"]
    volumes: ["data-3:/data"]

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    configs:
      - { source: scrape, target: /etc/prometheus/prometheus.yml }
    volumes: ["../prometheus/concord.rules.yml:/etc/prometheus/concord.rules.yml:ro"]
    ports: ["127.0.0.1:9090:9090"]
  grafana:
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    environment: { GF_AUTH_ANONYMOUS_ENABLED: "true", GF_AUTH_ANONYMOUS_ORG_ROLE: Admin }
    configs:
      - { source: datasource, target: /etc/grafana/provisioning/datasources/concord.yaml }
      - { source: dashboards, target: /etc/grafana/provisioning/dashboards/concord.yaml }
    volumes: ["../grafana:/var/lib/grafana/dashboards:ro"]
    ports: ["127.0.0.1:3000:3000"]

configs:
  scrape:
    content: |
      global: { scrape_interval: 10s }
      rule_files: [concord.rules.yml]
      scrape_configs:
        - job_name: concord
          static_configs:
            - targets: ["concord-1:9568", "concord-2:9568", "concord-3:9568"]
  datasource:
    content: |
      apiVersion: 1
      datasources:
        - { name: Prometheus, type: prometheus, url: "http://prometheus:9090", isDefault: true }
  dashboards:
    content: |
      apiVersion: 1
      providers:
        - { name: concord, type: file, options: { path: /var/lib/grafana/dashboards } }

volumes:
  data-1:
  data-2:
  data-3:

secrets:
  cluster-secret:
    file: ./cluster-secret
  root-token:
    file: ./root-token
