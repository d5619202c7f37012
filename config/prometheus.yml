# Scrape configuration for Prometheus. List the admin address of every manager, and of every agent that has one (`admin`
# in agent.toml). Alerting rules are in alerts.yml.
scrape_configs:
  - job_name: quorate
    scrape_interval: 15s
    metrics_path: /metrics
    static_configs:
      - targets: ["127.0.0.1:7480", "127.0.0.1:7490", "127.0.0.1:7500"]
