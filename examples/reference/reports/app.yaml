# `app:` declares a separate app. Its units have names like reports/weekly and can use the platform's variables and classes.
app: reports

classes:
  web:
    upgrade:                        # rolling update settings; default: update all units together and check them for 5 s
      sequence: 2                   # after units with lower numbers
      smoke:
        - {http: "http://127.0.0.1:8000/ready", status: 200}
        - {log: listening}
        - {sql: select count(*) > 0 from reports, address: "sqlite:reports.db"}
        - {jmx: "java.lang:type=Runtime#SpecVersion", address: 9010, expect: 17}
      healthy_for: 10s
      deadline: 5m                  # roll back if the unit is not healthy by then
      surge: 1                      # one extra instance while the others are replaced
      files: [web.py, lib/]         # restart the unit only if a release changes these files
      on_failure: rollback
      require_readings: true        # for a stage: fail the release if its source loses its readings
      restart: true                 # false: keep running, and use the new release from the next start
  writer:                           # placement in a cluster
    node: any                       # or every, the name of a node, a list of names, labels such as {site: north}
    needs: {memory: 500MB, cpus: 2} # resources reserved on the node
    exclusive: true                 # singleton: at most one run in the cluster
    lease: 6s                       # another node can take over once the lease expires
  collector:
    node: {every: {role: edge}}     # one instance on each node with these labels
    access: {read: [setpoints], write: [readings], services: [main/hub]}   # what it may use on an edge node

tasks:
  weekly:
    command: [sh, -c, 'echo "week report of $0"', "${site}"]
    trigger: {cron: 0 7 * * Mon}
    depends_on: {main/web: ready}   # a unit of another app: app/unit

# These keys apply only when the app is deployed with `hw deploy examples/reference/reports`:
release: 1.4                        # default: the Git tag, artifact name or commit
build: [[python3, -m, venv, .venv]]
build_env: {INDEX_TOKEN: "${secret:index:-none}"}   # for build and test commands
test: [[python3, --version]]
shared: [reports.db, archive/]      # persist across releases as symlinks into ${data_dir}
per_node_files: false               # true: confirms that each node has its own copy of these files
skip_ignored: true                  # false also deploys the files that Git ignores
keep: 3                             # number of releases to keep
