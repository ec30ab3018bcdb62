# The top-level key `backup:` expands to this recipe. Durations are in seconds.
description: Sends a backup to the off-site repository
programs:
  commands: [restic]
  apt: restic
  conda: restic
  version_option: version
  version_tested: "0.18"
  version_min: "0.14"
users: [root]
vars:
  every: 3600
  keep_for: 2592000
  exclude: ""
  drills: true
  drill_every: 604800
  drill_directory: ""
task:
  command: [hw, backup]
  env:
    RESTIC_PASSWORD: ${admin_password}
    BACKUP_EVERY: ${every}
    BACKUP_KEEP_FOR: ${keep_for}
    BACKUP_EXCLUDE: ${exclude}
    BACKUP_DRILL_EVERY: ${drill_every}
    BACKUP_DRILL_DIRECTORY: ${drill_directory}
  stderr: merge
  trigger: {every: "${every}s"}
  stop: {signal: INT}  # restic then removes its lock
  nice: 10
when:
  drills:
    vars: {drill_check: 3600}
    tasks:
      drill:
        description: Restores the latest backup and starts its servers in a sandbox
        command: [hw, backup, --drill, --if-due]
        stderr: merge
        trigger: {every: "${drill_check}s"}
        nice: 19
