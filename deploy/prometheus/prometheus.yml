# Scrapes one node; add the others to `targets`. With authentication on, Prometheus needs a token that can read the
# status (`authorization: { credentials_file: token }`), or a separate listener that needs no token: set
# `metrics.listen` and `metrics.public = true` on the node. See docs/reference/metrics.md.
global:
  scrape_interval: 10s
rule_files:
  - concord.rules.yml
scrape_configs:
  - job_name: concord
    metrics_path: /metrics
    static_configs:
      - targets: ["127.0.0.1:4000"]
