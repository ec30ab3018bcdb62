description: Valkey server
programs:
  commands: [valkey-server, valkey-cli]
  apt: valkey-server
  conda: valkey-server=9
  version_option: --version
  version_tested: "9.1"
users: [valkey]
ports: {port: 6379}
vars:
  appendfsync: always
  maxmemory: auto
  maxmemory_policy: noeviction
  config: ""
service:
  command: [sh, "${recipe_dir}/server.sh", run]
  env:
    FLAVOR: valkey
    DATA_DIR: ${data_dir}
    PORT: ${port}
    REDISCLI_AUTH: ${admin_password}
    MAXMEMORY: ${maxmemory}
    CONFIG: |
      appendfsync ${appendfsync}
      maxmemory-policy ${maxmemory_policy}
      ${config}
  ready: {exec: [sh, "${recipe_dir}/server.sh", ready], timeout: 10s, within: 1h}
  health: {exec: [sh, "${recipe_dir}/server.sh", health], timeout: 10s, failures: 6}
  stop: {to: main, grace: 2m}
  incident_log: ^damaged data was set aside
  data:
    snapshot: {exclude: ["temp-*", "*/temp-*"]}
    dump: [sh, "${recipe_dir}/server.sh", dump]
    load_at_start: true
accounts: [sh, "${recipe_dir}/server.sh", accounts]
binding:
  REDIS_URL: &url redis://${username}:${password}@127.0.0.1:${port}/0
address: *url
