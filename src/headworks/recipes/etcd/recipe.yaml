description: etcd server
programs:
  commands: [etcd]
  path: [/usr/local/bin, "/opt/etcd*"]
  apt: etcd-server
  conda: etcd
  version_option: --version
  version_min: 3.4.16
  versions_fixed: [3.4.42, 3.5.28, 3.6.9]
users: [root]  # member.py needs the platform's Python, which other users may be unable to read
ports: {port: 2379, peer: 2479}
vars: {cluster_store: false}
replication:
  lists: {servers: "127.0.0.1:{port}"}
  synced: [python, -S, "${recipe_dir}/member.py", synced]
  leave: [python, "${recipe_dir}/member.py", leave]
service:
  command: [python, "${recipe_dir}/member.py", run]
  env:
    DATA_DIR: ${data_dir}
    PASSWORD: ${admin_password}
  ready: {tcp: "${port}", within: 10m}
  health: {exec: [python, -S, "${recipe_dir}/member.py", alive], every: 20s, timeout: 10s, failures: 4}
  data: {backup: false}
when:
  cluster_store:
    service:
      data:
        backup: true
        dump: [python, -m, headworks.operations.hosted_store.dump, etcd, "${recipe_dir}/member.py"]
        load_at_start: true
