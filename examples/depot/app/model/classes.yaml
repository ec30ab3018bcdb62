# What the processes have in common.
classes:
  gate:
    command: [sh, "${version_dir}/scripts/gate.sh", "${unit}"]
    ready: {log: takes}
    test: [[sh, -n, scripts/gate.sh]]     # each gate must pass it before a release is used
    upgrade: {healthy_for: 2s}
