# Scrape configuration for Prometheus, with one target per process. A node that is a manager exports its agent's
# metrics on the manager's admin port too. The rules in alerts.yml rely on the role label.
rule_files:
  - alerts.yml

scrape_configs:
  - job_name: quorate
    scrape_interval: 15s
    metrics_path: /metrics
    static_configs:
      - targets: ["127.0.0.1:7480", "127.0.0.1:7490", "127.0.0.1:7500"]
        labels: { role: manager }
      - targets: ["127.0.0.1:7511"]
        labels: { role: agent }
