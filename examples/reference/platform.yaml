# A commented example of every platform key. Run it with `hw up .` in this directory.
# Quote strings that contain `: `, `#` or brackets. Durations: 100ms 5s 5m 2h 7d. Sizes: 64MB (1000²), 64MiB (1024²).

platform: reference             # the platform's name; its home is ~/.headworks/reference

include: [common.yaml]          # this file overrides the files that it includes

engines:                        # storage backends
  streams: embedded             # topics; see cluster.yaml for an external Kafka cluster
  store: embedded               # the cluster store
  values: embedded            # latest values; to share them through Redis: "rediss://:${secret:redis}@host:6379/0"

console:                        # the web console; `console: true` uses the defaults
  listen: 127.0.0.1:8480
  insecure: false               # true permits an address that other machines can reach, without TLS
  https:                        # a host name for the built-in proxy, instead of `url` and `proxy`
  url: https://ops.example.com/reference/   # public URL behind a reverse proxy
  proxy:                        # the proxy authenticates users
    addresses: 127.0.0.1
    allow_users: [www-data]     # the user that it runs as, if it is on this machine
    user_header: X-Forwarded-User
    groups_header: X-Forwarded-Groups
    operators: [ops]            # groups and users that may make changes
  zone: Europe/Berlin           # display time zone for all users; default: the machine's
  frames: https://wiki.example.com   # origins that may embed the status page, which then needs no login

sql:                            # a read-only endpoint for PostgreSQL clients
  listen: 127.0.0.1:5433
  tls:                          # `certificate` and `key`, as in broker.yaml; required beyond loopback

shared_topics: ["*"]            # topics that other local users may access; list built-in topics by name

health:                         # thresholds for `hw health`; `health: off` disables machine monitoring
  enabled: true
  disk: 90%                     # degraded above this usage; failed when under a third of the remainder is free
  memory: 90%
  cpu: 95%
  patience: 15m                 # how long high CPU usage or slow disks must last to be reported
  folders: [.]                  # file systems to monitor in addition to those of the home and the units

apps_directory: apps            # releases and data of deployed apps; default: in the home
disk_limit: 20GiB               # old logs, releases and history are removed to stay below this total
commit_interval: 10s            # MQTT, Modbus and polling stages commit this often, to spare flash storage

# backup:                       # off-site backups; commented out, because they need a repository
#   to: s3:https://store.example.com/plant
#   env: {AWS_ACCESS_KEY_ID: plant, AWS_SECRET_ACCESS_KEY: "${secret:offsite}"}
#   every: 1m
#   keep_for: 30d
#   exclude: [volumes/main/cache]
#   drill_every: 7d             # restores the latest backup and starts its servers
#   drill_directory: /mnt/spare
#   verify_per_day: 100MB       # of stored data is downloaded and checked
#   append_only: false          # true leaves deletion to `hw backup --maintain`

# outbound:                     # for alerts, stages, backups and downloads; commented out, because it needs a proxy
#   proxy: "http://plant:${secret:proxy}@proxy.example.com:3128#insecure=true"
#   no_proxy: [plant.example, 10.0.0.0/8]
#   ca: [/etc/ssl/private-ca.pem]

dashboards:                     # pages of the web console
  pumps:
    title: Pump house
    topic: plc.raw
    period: 8h
    panels:
      - {value: celsius, key: "pump-*", title: Temperature, unit: °C, decimals: 1}
      - {value: running, labels: line=2, words: [stopped, running]}
      - {trend: celsius, compare: [{field: setpoint}]}
      - {trend: level, node: north, lane: 1, overlay: week, compare: [{field: running, node: south, lane: 2}]}
      - {bars: pumping.kwh, per: day, period: 30d}
      - {table: pumping}

shifts:
  day: "06:00"                  # lasts until the next such shift begins
  night: "18:00"
  cleaning: {days: Sa, except: 2026-12-26, start: "06:00", stop: "10:00"}   # takes precedence
reports:                        # totals from a topic's history; see `hw report`
  pumping:
    title: Pumping by shift
    topic: plc.raw
    keys: "pump-*"              # or names, or csv:pumps.csv
    labels: line=2
    by: [line]
    per: shift
    period: 7d                  # the default range
    send: false                 # true: after each period, or a period such as `month`; to `to`, or else `alerts.to`
    day_starts: "06:00"
    hold: 5m                    # how long a reading is valid; default: by the kind of each signal
    bands: {peak: {days: Mo-Fr, start: "08:00", stop: "20:00"}, off-peak: otherwise}
    measures:
      kwh: {increase: kwh, resets: false, rollover: 65536, max_rate: 0.1, unit: kWh, decimals: 1}
      cost: {cost: kwh, price: {2026-01-01: 0.30, 2026-04-01: {peak: 0.35, off-peak: 0.22}}}
      demand: {peak: kwh, over: 15m}
      litres: {integral: flow, time_unit: 1s, key: "pump-1*", hold: forever}
      hours: {time_in: running}
      billed: {sum: quarter_kwh, interval: 15m, stamped: end}
      starts: {starts: running}
      mean: {mean: celsius}
      coldest: {min: celsius}
      hottest: {max: celsius}
      meter: {last: kwh}
      dosed: {sum: dose}
      doses: {count: dose}
      bill: {formula: cost + demand * 12, total: sum, title: Bill}
      before: {previous: kwh}
      last_year: {previous_year: kwh}
    compare: previous_year      # in the summary of the workbook and the mail
    lookup: {roster: "csv:roster.csv"}
    sql: select cells.*, crew from cells left join roster on day = time::date
    to: smtp://mail.example.org?to=energy@example.org

volumes:                        # named storage, used as ${volume:NAME}
  exports:
    size: null                  # a plain directory; a size such as 20GB is enforced after `sudo hw volume apply`
    kind: filesystem            # or block, for a raw device
    expire: 30d                 # deletes files that have not changed for this long
    backup: true

pools:                          # concurrency limits shared by tasks
  database: 2                   # tasks with `pool: database` have at most two runs at a time

alerts:                         # lasting problems raise alerts
  to: []                        # webhook or mail URLs, such as "${secret:chat}"
  routes:                       # destinations for some of the alerts
    - {to: "smtp://localhost?to=lead@example.org", severity: critical, rules: hot, labels: line=2, escalate_after: 15m}
  heartbeat:                    # a URL that is requested while the platform can work
  heartbeat_every: 1m
  after: 30s                    # long enough for a planned restart
  failed_after: 0s              # delay for a failed unit, which is not retried
  remind: 2h                    # repeats until the alert is resolved or acknowledged
  rules:                        # alerts on data, for each key
    hot: {topic: levels, when: celsius > 90, for: 1m, until: celsius < 85, hold_fields: false, severity: critical, message: "{key} is at {celsius} °C"}
    silent: {topic: levels, key: "tank-*", labels: "!spare", by: sensor, silent_for: 10m, forget_after: 30d, node: null}   # `node`: in apps

zone: UTC                       # default time zone for units

vars:                           # used as ${name} in any value; built in: platform app unit instance run node home
  site: north                   #   root_dir app_dir version version_dir run_date run_time
  feed: ${site}-feed            # variables can reference each other
  port: 18080
  editor: ${env:EDITOR:-vi}     # from the environment of the user who applies the file, with a default
  price: 5 $$${site}            # write $$ for a literal $ before a {; elsewhere $ needs no escaping

env: {LANG: en_GB.UTF-8}        # environment variables for all units; a class or unit can override them
env_file:                       # env files for all units; a unit's own `env_file:` replaces this list
  - {path: .env, required: false}         # optional file; `env_file: .env` requires the file

secrets: {session_key: generate}   # created once, for ${secret:session_key}

calendars:                      # named sets of days, for `days` and `except` of triggers
  holidays:
    dates: [2026-12-25 Christmas Day, 2027-04-02..2027-04-05 Easter]
    file: holidays.txt          # one date per line
  business-days: {weekdays: Mo-Fr, without: holidays}       # shorthands: a list for `dates`, `Mo-Fr` for `weekdays`
  delivery-days: {with: [business-days], only: Mo-We}       # with: union; only: intersection

blackouts:                      # named periods during which triggers that reference them do not fire
  stocktaking: {times: [2026-12-24 18:00..2027-01-02 06:00]}
  maintenance: {file: maintenance.txt}

classes:                        # settings that units inherit and can override
  website:                      # unused here, because it needs nginx and a certificate
    proxy:                      # zero-downtime updates for a program on $PORT; `proxy: 8000` sets only `listen`
      listen: 127.0.0.1:8443    # the public address
      name: www.example.com     # services with different names can share an address
      path: /shop               # only this prefix
      strict: true              # status 404 for unknown names
      tls: auto                 # `true` uses secrets/www.example.com.pem in the home
      acme:                     # default: Let's Encrypt
        directory: https://localhost:14000/dir
        email: ops@example.com
        ca: /etc/ssl/private-ca.pem
        # profile: shortlived
        # eab_key_id: kid-1     # external account binding
        # eab_hmac_key: "${secret:acme-hmac}"
      redirect: 8080            # the HTTP port; default: 80
      rate_limit: 100           # requests per second and client
      log: true                 # for `hw logs NAME-requests`
      overlap: false            # stop the old run first, as with `data`
      hold: 30s                 # requests wait this long for the new run
      max_body: 10MB            # larger requests get status 413
      drain: 1m                 # time for open requests before an instance is stopped
  append-only:                  # unused here
    data:
      snapshot:                 # pause the server for each backup; `snapshot: pause` uses the defaults
        flush: [./save]         # runs just before the pause
        exclude: ["*.sock"]
  steady:
    restart:                    # restart policy and backoff; `restart: always` sets only the policy
      policy: always            # never on-success on-failure on-abnormal on-abort on-watchdog always
      backoff: 100ms            # delay before the second consecutive start
      factor: 2                 # multiplies the delay after each failure
      backoff_max: 60s          # maximum delay
      jitter: 0.25              # random fraction, so that units do not all restart at once
      intensity: 10 in 5m       # restart limit
      on_limit: slow            # slow: retry once per backoff_max; fail: stop restarting
      reset_after: 2m           # being ready for this long resets the failure count
      prevent: [78]             # exit statuses that prevent a restart
      force: [75]               # exit statuses that force a restart
    stop:                       # graceful shutdown
      command: [sh, -c, 'kill -USR2 $MAINPID']  # runs before any signal is sent
      signal: TERM              # sent if the command fails or exceeds the grace period
      grace: 10s                # after this, the whole process tree is killed
      to: all                   # signal all processes, or only `main` so that it can drain its workers
    logs:                       # log retention
      keep: 64MiB
      keep_for: 30d
      backlog: 256MiB           # unprocessed output beyond this is dropped, and the loss is counted
      file: logs/${unit}-${run_date}.log    # also append the output to this file

  other-user:                   # these keys require the platform to run as root
    class: steady               # a class can inherit from another class
    user: plc
    group: plc
    nice: -5                    # -20 … 19; below 0 needs root

  office-hours:
    calendar:                   # service hours; replaces the on-start trigger
      days: [Mo-Th, Sa]         # or names from calendars:
      start: 06:30              # one time or a list
      stop: 22:00               # a time before `start` refers to the next day
      restart: [12:00, 18:00]
      zone: Europe/London       # default: the unit's zone

  database:
    use: postgresql             # a recipe defines the unit
    version: 18
    extensions: [pg_trgm]       # created in each app's database
    settings: {timezone: Europe/Berlin}
    locale: de-DE               # the sort order of new databases
  replicated: {use: kafka, nodes: [a, b, c]}   # one member on each of these nodes
  database-client:
    bind:                       # credentials for provisioned services; `bind: [db]` uses the defaults
      db: {prefix: SHOP_, app: shop, read_only: true}   # SHOP_DATABASE_URL, for the database of the app `shop`
  setup: {trigger: {on-apply: true}}      # a task that runs at startup and whenever its definition changes
  quorum-member:
    publish: {port: 2379, more: [2381], peers: [2380]}   # `peers` are published before the service is ready

  # Readiness checks. Default: `alive: 1s`.
  ready-at-once: {ready: spawned}
  ready-by-message: {ready: {notify: 10s}}                          # sends READY=1 to NOTIFY_SOCKET
  ready-by-line: {ready: {fd: 3, within: 30s}}                      # writes a line to file descriptor 3
  ready-by-output: {ready: {log: "listening on .*", within: 30s}}   # a line of its output matches
  ready-by-command: {ready: {exec: [./check.sh], every: 500ms, timeout: 1s}}
  ready-by-page: {ready: {http: "http://127.0.0.1:${port}/", status: 200}}

topics:                         # available to any Kafka client at $HEADWORKS_BOOTSTRAP; inspect them with `hw topic`
  payloads: {retention: 30d, history: 730d}   # `history` adds an archive, the stage archive-payloads
  levels:
    partitions: 2               # maximum parallelism of a consumer group; can only be increased
    replicas: 1                 # replication factor; always 1 on the embedded broker
    retention:                  # whichever is reached first; `retention: 30d` sets only the time
      time: 30d
      size: 1GiB
      strict: true              # delete at `time` even what a declared reader has not read
    durability: group           # acknowledge writes after a shared fsync (group), their own fsync (each), or none
    schema:                     # `schema: levels.json` sets only the file
      file: levels.json         # a JSON Schema, with a version
      compatibility: backward   # required of a new minor version: backward forward full none
      violation: refuse         # for invalid records: refuse (on write) or dead-letter (on read)
      convert:                  # SQL that converts records of an older version to the next one on read
        1.0: select *, 'main' as tank from records
    settings:                   # other topic settings, by their Kafka names
      max.message.bytes: 2000000
    accepts: 1                  # major schema versions that consumers accept; default: all
    device_labels: [line]       # fields that label the devices, for selectors such as `line=2`
    per_node: false             # true: the same key from two edge nodes is two devices
    attempts: 5                 # attempts to process a record before it goes to levels.dlq
    backoff: 1s                 # delay between attempts, doubled each time
  recipes: {compact: true}      # keeps the newest record of each key

stages:                         # services that move records; they also accept all service keys
  warm:
    from: levels                # a topic, or kafka://HOST:PORT/TOPIC for an external one
    sql: select * from records where celsius > 60   # SQLite; `records` has key, time, headers and the fields of the value
    to: [warm, "kafka://central:9092/plant-7.warm", "sqlite:plant.db?table=warm"]   # each has its own position
    start: oldest               # where a new stage begins: oldest, newest
    bypass: false               # true: records pass unchanged
    own_process: false          # true: do not share the worker process with other stages
    max_delay: 1h               # records may wait this long before that raises an alert
    formerly: hot               # original name of a renamed stage, so that it keeps its position
  rise:
    from: levels
    sql: select site, celsius - previous.celsius as rise from records left join sites on tank = key
    lookup: {sites: "csv:sites.csv"}    # further tables: a file, a database table or a compacted topic
    state: {expire: 7d, max_size: 256MB, late: skip}    # bounds `previous` and `last_output`
    to: rise
  hourly:
    from: warm
    window: 1h                  # `sql` aggregates one hour of records at a time
    late: 1m                    # how long a window waits for late records
    upstream_timeout: 5m        # how long it waits for an offline edge node
    sql: select key, avg(celsius) as celsius from records group by key
    to: parquet:archive/?every=1d
  alarms: {from: warm, to: alarms, command: [awk, "/pump-1/"]}   # a program that reads and writes JSON lines
  # meter: {from: "modbus://plc/1", to: readings, fields: {level: holding 0 int16 * 0.01}}   # needs the extra modbus
  #   with `writable: {level: {min: 0.5, max: 2, values: [0], confirm: true, per_day: 100}}`, it can also write
  # meters: {from: "modbus://*/1", to: readings, hosts: "csv:meters.csv", tags: "csv:registers.csv"}
  hooks:
    from: webhook:/levels
    listen: {http: "tcp://127.0.0.1:8417"}
    to: hooks
    raw: payloads               # a topic that keeps the unchanged payloads, for `hw stage recompute`
    units: {level: m}           # shown with the latest readings of a live source
    device_interval: 1m         # or `changes`; an overdue device is stale, and raises an alert
  typed:
    from: levels
    to: typed
    format: json                # of the payloads: json, text, form, influx
    fields: {time: Time, celsius: probe.temperature float null=-999}   # name: path, type and options
  decoded:
    from: alarms
    to: decoded
    plugin: tank-frame          # a Python function from a package installed with `hw plugin add`
    options: {scale: 0.01}      # its keyword arguments
    bypass: true                # so this example runs without that package

services:                       # long-running units
  web:
    class: steady
    description: Serves the plant's web page      # one line for `hw ps`, `hw status web` and `hw why web`
    command: [python, -m, http.server, "${port}", --bind, 127.0.0.1]   # one list item per argument; no shell
    directory: site             # default: the directory of this file
    ready: {tcp: "${port}"}
    data:                       # persistent files in ${data_dir}; `data: true` uses the defaults
      directory: pages          # default: all of ${data_dir}
      size: null                # a size such as 20GB makes ${data_dir} a sized volume
      volume: ""                # or the name of a volume that holds the data instead of ${data_dir}
      dump: [tar, -c, -C, "${data_dir}/pages", .]    # `hw backup` saves its stdout instead of the files
      load: [tar, -x, -C, "${data_dir}/pages"]       # reads the dump from stdin after `hw restore`
      load_at_start: false      # true replaces `load`: the service itself reads the file $HEADWORKS_DUMP
      timeout: 10m              # for each of the two commands
      exclude: ["*.tmp"]        # skipped when files are copied
      backup: true
    health:                     # periodic health check: http, tcp or exec
      http: http://127.0.0.1:${port}/
      every: 10s
      timeout: 1s
      failures: 3               # consecutive failures that make the unit unhealthy
      status: 200               # default: any 2xx or 3xx
      headers: {Host: plant.example.com}
    env:                        # added to PATH HOME USER LANG TZ and HEADWORKS_*; nothing else is inherited
      SITE: ${site}
      TOKEN: ${secret:token:-none}    # the file secrets/token in the platform's home, mode 0600; only allowed in env
      MOTD: ${file:site/index.html}   # the contents of a file, read when a run starts
    env_file: web.env          # NAME=value lines, read when a run starts; `env:` overrides them
    vars: {port: 18081}         # overrides the platform's variables
    # image: example.com/web:3  # run in a container; requires podman and cgroup v2
    # entrypoint: [/bin/web]    # replaces the image's ENTRYPOINT
    # mounts: { /site: { source: site, read_only: true } }
    # port: 80                  # the container's port, in a private network
    # devices: [/dev/ttyUSB0]
    # shm_size: 256MB
    umask: 027                  # octal
    limits:
      # memory: 500MB           # these three apply to the whole run and require cgroup v2
      # cpus: 1.5
      # pids: 200
      nofile: 1024              # rlimits take a value or [soft, hard]; the others are: as cpu data fsize memlock
      core: 0                   # msgqueue nice nproc rss rtprio rttime sigpending stack
    cpu_affinity: 0             # the CPUs to run on, such as 0-3,6
    stdin: "null"               # fifo: a named pipe that other programs can write to
    tty: false                  # true: run in a pseudo-terminal
    uses_topics: true           # false: no broker address, and no restart when engines.streams changes
    incident_log: rows lost     # a matching line of output raises an alert
    stderr: merge               # own: keep stderr separate from stdout
    success_exit: [143]         # exit statuses other than 0 that count as success
    labels: {team: plant}       # custom labels for selecting units

  feed:
    command: [sh, -c, 'while sleep 5; do echo "$HEADWORKS_UNIT $HEADWORKS_INSTANCE $0"; done', "${feed}"]
    instances: 2                # named feed.1 and feed.2
    depends_on:                 # shorthands: `[web]` and `{web: ready}` both mean `{web: {condition: ready}}`
      web:
        condition: ready        # started ready succeeded failed completed
        follow: restart         # restart after web restarts; `stop` and `end` also stop with it
    ready: {alive: 500ms}

  hub:
    command: [sh, -c, "trap 'echo reloaded' HUP; while :; do sleep 1 & wait; done"]
    trigger: on-start           # the default for services
    listen:                     # sockets passed through LISTEN_FDS and held open across restarts
      hub: tcp://127.0.0.1:0
    publish:                    # makes a port reachable from other machines; `publish: 8080` sets only the port
      port: 8080                # reachable at 127.0.0.1:8080 on every node
      name: api.example.com     # served at https://api.example.com
      rate_limit: 200           # requests per second per client address, then status 429; 0: unlimited
    reload: HUP                 # signal sent by `hw reload`; default: restart the service
    watch:                      # reload when files change; `watch: [levels.json]` sets only `files`
      files: [levels.json, "site/**/*.yaml"]
      settle: 1s                # quiet period, so that a burst of changes causes one reload
      action: reload            # or restart, even if the service has a reload signal

tasks:                          # units that run to completion
  report:
    command: [sh, -c, 'echo "report of $0 at $1"', "${run_date}", "${run_time}"]
    directory: ${volume:exports}
    zone: Europe/London         # applies to TZ, run_date and cron
    trigger:
      cron: 30 6 * * *          # [second] minute hour day month weekday [year]; also names, L W # and H
      zone: Europe/London       # default: the unit's zone
      clock: {gap: run_after, fold: first}    # daylight saving time changes; default: like Debian's cron
      days: business-days       # weekdays, or names from calendars:
      except: [2027-05-03]      # excluded weekdays, dates, or names from calendars:
      roll: next                # move a run on an excluded day: none next previous nearest
      offset: 0                 # move each run by this many business days
      nth: [1, -1]              # only on the first and last business day of the month
      blackouts: [stocktaking, 2027-03-01 18:00..2027-03-02 06:00]
      spread: 5m                # maximum delay; the actual delay is derived from the unit's name
      missed: latest            # runs to catch up on after downtime: skip latest earliest all
      missed_within: 12h        # ignore runs missed longer ago than this
      overlap: skip             # skip buffer_one buffer_all cancel_other terminate_other allow_all
      start_within: 1h          # drop a queued start that has waited longer than this
    timeout: 5m                 # a longer run is stopped and counts as failed
    finish_by:                  # a missed deadline is reported; `finish_by: 08:00` sets only `time`
      time: 08:00
      days: [Mo-Fr]             # default: whenever a run was scheduled before the deadline
      zone: Europe/London       # default: the unit's zone
      stop: false               # true: stop a run that misses the deadline
    pool: database              # each run waits for a free slot in this pool
    skip: false                 # true: skip the command, and let downstream tasks proceed as if it had succeeded
    retries: 2                  # retry a failed run twice, after 1 and 2 minutes
    rerun_safe: true            # idempotent: a run with an unknown outcome (power failure) may be repeated

  archive:
    command: [sh, -c, 'echo archived']
    trigger:
      after: {report: succeeded}      # start when all listed units have met their conditions
      any: false                      # true: one of them is enough
      within: 24h                     # ignore conditions met longer ago than this

  sweep:
    command: [sh, -c, 'echo swept']
    concurrency: 2              # maximum concurrent runs, using the instances sweep.1 and sweep.2
    trigger:                    # any of these starts the task; default: `manual`
      - {every: 10m, from: clock}     # at :00 :10 :20 …; `from: end` measures from the end of the previous run
      - {calendar: {days: Mo-Fr, start: [12:00, 18:00]}}
      - {change: /user/recipes}       # when a store key under this prefix changes
      - manual: true                  # shorthand: `- manual`
      - on-start: true

  alarm:
    command: [sh, -c, 'cat "$HEADWORKS_RECORDS"']     # the triggering records, as JSON lines
    trigger:
      - data:                   # records of a topic
          topic: levels
          key: pump-*           # only these keys
          where: value.level > 80 and headers.site == "north"
          formerly: pump-alert  # the task that had this trigger; its unprocessed records carry over
          start: newest         # where a new trigger begins; or `oldest`
          mode: each            # each: one run per `count`; batch: up to `count`; coalesce: all pending records
          count: 3
          within: 10s           # the three records must arrive within ten seconds
      - {data: {topic: levels, absent: 5m}}     # fires once after five minutes without a record
      - {data: {topic: levels, absent: 5m, per_key: true}}      # fires for each key that falls silent

  load:
    command: [sh, -c, 'wc -l "$HEADWORKS_FILE"']
    trigger:
      file:                     # `file: inbox/*.csv` sets only the path
        path: inbox/*.csv       # `**` matches any number of directories
        stable: 5s              # a file is complete once it has been unchanged for this long
        size_min: 1KiB          # and has at least this size
        ignore_case: true       # *.csv also matches DATA.CSV
