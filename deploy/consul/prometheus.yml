global:
  scrape_interval: 1s
scrape_configs:
  - job_name: web
    metrics_path: /metrics.txt
    consul_sd_configs:
      - server: 127.0.0.1:8500
        services: [web]
        refresh_interval: 1s
    relabel_configs:
      - source_labels: [__meta_consul_node]
        target_label: node
      # The catalog also lists failed instances.
      - source_labels: [__meta_consul_health]
        regex: passing
        action: keep
