description: Floating IP address
programs:
  commands: [keepalived]
  path: [/usr/sbin]
  apt: keepalived
  version_option: --version
  version_min: "2.2"
  version_tested: "2.2"
  external: {ip: iproute2}
users: [root]  # member.py needs the platform's Python, which other users may be unable to read
vars:
  address: ""
  checks: ""
  interface: ""
  router_id: ""
replication:
  quorum: one
  synced: [python, -S, "${recipe_dir}/member.py", synced]
service:
  command: [python, -S, "${recipe_dir}/member.py", run]
  env:
    ADDRESS: ${address}
    CHECKS: ${checks}
    INTERFACE: ${interface}
    ROUTER_ID: ${router_id}
    PLATFORM_HOME: ${home}
  ready: {exec: [python, -S, "${recipe_dir}/member.py", alive], timeout: 10s}
  health: {exec: [python, -S, "${recipe_dir}/member.py", alive], timeout: 10s}
  stop: {to: main}
