description: Prometheus server
programs:
  commands: [prometheus]
  external: {perl: perl-base}
  apt: prometheus
  conda: prometheus=2
  version_option: --version
  version_tested: "2.42"
users: [prometheus]
ports: {port: 9090, exporter_port: 9464}
vars:
  scrape_interval: 15s
  retention_time: 15d
  retention_size: 1GB
  scrape_configs: ""
  config: ""
service:
  command:
    - sh
    - ${recipe_dir}/run.sh
    - --web.listen-address=127.0.0.1:${port}
    - --storage.tsdb.retention.time=${retention_time}
    - --storage.tsdb.retention.size=${retention_size}
  env:
    DATA_DIR: ${data_dir}
    ADMIN_PASSWORD: ${admin_password}
    ACCOUNTS: ""
    CONFIG: |
      global:
        scrape_interval: ${scrape_interval}
        evaluation_interval: ${scrape_interval}
      scrape_configs:
      - job_name: headworks
        honor_labels: true
        static_configs:
        - targets: ["127.0.0.1:${exporter_port}"]
          labels: {platform: "${platform}"}
      ${scrape_configs}
      ${config}
  ready: {exec: [sh, "${recipe_dir}/check.sh", "${port}", /-/ready], timeout: 10s, within: 1h}
  health: {exec: [sh, "${recipe_dir}/check.sh", "${port}", /-/healthy], timeout: 10s, failures: 6}
  stop: {to: main, grace: 5m}
  reload: HUP
  data:
    snapshot: {exclude: [tsdb/chunks_head, "*.tmp*", tsdb/queries.active, snapshot]}
    dump: [sh, "${recipe_dir}/dump.sh"]
    load_at_start: true
services:
  exporter:
    description: Serves the platform's metrics to Prometheus
    command: [hw, metrics, --listen, "127.0.0.1:${exporter_port}"]
    user: null  # only the platform's user can read the metrics
    ready: {http: "http://127.0.0.1:${exporter_port}/metrics", timeout: 10s}
    health: {http: "http://127.0.0.1:${exporter_port}/alive", status: 404, timeout: 10s, failures: 6}
binding:
  PROMETHEUS_URL: http://${username}:${password}@127.0.0.1:${port}
  PROMETHEUS_USERNAME: ${username}
  PROMETHEUS_PASSWORD: ${password}
