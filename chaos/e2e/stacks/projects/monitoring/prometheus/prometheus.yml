global:
  scrape_interval: 1s
  external_labels:
    edition: first-edition

scrape_configs:
  - job_name: by-service
    dns_sd_configs:
      - {names: [app], type: A, port: 80, refresh_interval: 1s}

  - job_name: by-number
    static_configs:
      - targets:
          - drill-monitoring-app-1:80
          - drill-monitoring-app-2:80
          - drill-monitoring-app-3:80
          - drill-monitoring-app-4:80
