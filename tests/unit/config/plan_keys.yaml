# One change for every configuration key; see test_complete_plan.py.
#   section: its name in the JSON Schema ("Unit" for services, tasks and stages)
#   at, with: its place in the file, and its content before the change
#   set: the new value of each key, tried one at a time
#   needs: keys that must be set together with it
#   as: the key under which the plan shows a setting that only takes effect through others
- section: Platform
  at: ""
  set:
    {platform: other, zone: Europe/Berlin, vars: {v: b}, env: {A: b}, env_file: a.env, include: more.yaml, pools: {p: 2},
     shared_topics: [a], apps_directory: /srv/apps, disk_limit: 50GB, commit_interval: 7s, classes: {c: {nice: 2}},
     shifts: {day: "06:00"}}
  as: {vars: command, include: services.more, commit_interval: to, classes: nice}
- {section: Engines, at: engines, set: {streams: "kafka://k:9092", store: "postgresql://u@db/s", values: "redis://r:6379"}}
- {section: Streams, at: engines.streams, with: {servers: "k:9092"}, set: {servers: "l:9092"}}
- section: Tls
  at: engines.streams.tls
  file: {engines: {streams: {servers: "k:9092"}}}
  with: {certificate: a.pem, key: a.key}
  set: {ca: b.pem, certificate: b.pem, key: b.key, key_password: "${secret:b}", check_host: false}
- section: Sasl
  at: engines.streams.sasl
  file: {engines: {streams: {servers: "localhost:9092"}}}
  with: {mechanism: SCRAM-SHA-256, username: a, password: "${secret:a}"}
  set: {mechanism: SCRAM-SHA-512, username: b, password: "${secret:b}"}
- section: Alerts
  at: alerts
  with: {heartbeat: "https://a.example/x"}
  set: {to: "https://a.example/y", heartbeat: "https://a.example/z", heartbeat_every: 5m, after: 5m, failed_after: 5m, remind: 5h}
- section: NotificationRoute
  at: alerts.routes.0
  with: {to: "https://a.example/x"}
  set: {to: "https://b.example/x", severity: critical, rules: "*", labels: line=2, escalate_after: 5m}
- section: AlertRule
  at: alerts.rules.hot
  with: {topic: t, when: c > 1}
  set: {topic: u, when: c > 2, for: 1m, until: c < 0, key: k*, labels: line=2, by: site, forget_after: 9d, severity: info, message: hot}
- {section: AlertRule, at: alerts.rules.hot, with: {topic: t, silent_for: 1m}, set: {silent_for: 2m}}
- {section: AlertRule, at: alerts.rules.hot, with: {topic: t, when: "c > latest('k', 'c', '1m')"}, set: {late: 5s}}
- {section: AlertRule, app: true, at: alerts.rules.hot, with: {topic: t, when: c > 1}, set: {node: any}}
- section: Backup
  at: backup
  with: {to: /srv/a}
  set:
    {to: /srv/b, env: {A: b}, every: 7h, keep_for: 9d, exclude: logs, drill_every: 9d, drill_directory: /srv/d,
     verify_per_day: 1GB, append_only: true}
- section: Broker
  at: broker
  with: &broker {listen: "0.0.0.0:9093", tls: {certificate: a.pem, key: a.key}, users: {u: {password: "${secret:a}", read: t}}}
  set: {listen: "0.0.0.0:9094", address: "k:9093", local_login: true}
- {section: ListenerTls, at: broker.tls, file: {broker: *broker}, set: {certificate: b.pem, key: b.key}}
- section: BrokerUser
  at: broker.users.u
  file: {broker: *broker}
  set: {password: "${secret:b}", read: u, write: u, groups: g, write_rate: 1MB, read_rate: 1MB}
- section: SqlEndpoint
  at: sql
  with: {listen: "127.0.0.1:5433"}
  set: {listen: "127.0.0.1:5434", tls: {certificate: a.pem, key: a.key}}
- section: Console
  at: console
  with: {listen: "127.0.0.1:8000"}
  set: {listen: "127.0.0.1:8001", https: ops.example.com, url: "https://a.example/", zone: Asia/Tokyo, frames: "https://a.example"}
- section: Proxy
  at: console.proxy
  file: {console: {listen: "127.0.0.1:8000", url: "https://a.example/"}}
  with: {addresses: 10.0.0.1}
  set: {addresses: 10.0.0.2, user_header: X-U, groups_header: X-G, operators: ann, allow_users: nginx}
- {section: Dashboard, at: dashboards.d, with: {topic: t, panels: [{value: c}]}, set: {title: T, topic: u, period: 6h}}
- {section: DashboardPanel, at: dashboards.d.panels.0, with: {topic: t, value: c}, set: {value: d, topic: u, key: k, title: T, unit: K, labels: a=b, decimals: 0, words: [a, b]}}
- {section: DashboardPanel, at: dashboards.d.panels.0, with: {topic: t, trend: c}, set: {trend: d, compare: [{field: e}], node: n, lane: 2, overlay: day}}
- section: DashboardPanel
  at: dashboards.d.panels.0
  file: &two_reports {reports: {r: {topic: t, hold: 5m, measures: {m: {sum: c}}}, s: {topic: t, hold: 5m, measures: {m: {sum: c}}}}}
  with: {table: r}
  set: {table: s, per: month, period: 30d}
- {section: DashboardPanel, at: dashboards.d.panels.0, file: *two_reports, with: {bars: r.m}, set: {bars: s.m}}
- section: ComparedField
  at: dashboards.d.panels.0.compare.0
  file: {dashboards: {d: {panels: [{topic: t, trend: c}]}}}
  with: {field: e}
  set: {field: f, topic: u, key: k, labels: a=b, title: T, unit: K, node: n, lane: 2}
- section: ReportSettings
  at: reports.r
  file: {shifts: {a: "06:00"}}
  with: {topic: t, hold: 5m, measures: {m: {sum: v}}}
  set:
    {title: T, topic: u, keys: k, labels: a=b, by: shift, per: shift, period: 1d, day_starts: "06:00", hold: forever,
     measures: {n: {sum: v}}, sql: from cells, to: "smtp://h?to=a@b", bands: {b: "06:00"}, compare: none}
- {section: ReportSettings, at: reports.r, with: {topic: t, measures: {m: {sum: v}}, sql: from l, lookup: {l: "csv:a.csv"}}, set: {lookup: {l: "csv:b.csv"}}}
- section: ReportMeasure
  at: reports.r.measures.z
  file: &two_measures {reports: {r: {topic: t, measures: {a: {sum: v}, b: {sum: w}}}}}
  with: {formula: a}
  set: {formula: b, total: sum, title: T}
- {section: ReportMeasure, at: reports.r.measures.z, file: *two_measures, with: {previous: a}, set: {previous: b}}
- {section: ReportMeasure, at: reports.r.measures.z, file: *two_measures, with: {previous_year: a}, set: {previous_year: b}}
- section: WeeklyHours
  at: shifts.s
  file: {shifts: {a: "06:00"}}
  with: {days: Mo-Fr, start: "08:00", stop: "12:00"}
  set: {days: Sa, except: Mo, start: "09:00", stop: "13:00"}
  as: {except: days}
- section: ReportMeasure
  at: reports.r.measures.m
  file: {reports: {r: {topic: t, hold: 5m}}}
  with: {increase: v}
  set: {increase: w, key: k, hold: 1m, unit: K, decimals: 0, resets: true, rollover: 10, max_rate: 1}
- {section: ReportMeasure, at: reports.r.measures.m, file: &report {reports: {r: {topic: t, hold: 5m}}}, with: {integral: v}, set: {integral: w, time_unit: 1s}}
- {section: ReportMeasure, at: reports.r.measures.m, file: *report, with: {peak: v, over: 15m}, set: {peak: w, over: 30m}}
- section: ReportMeasure
  at: reports.r.measures.m
  file: {reports: {r: {topic: t, hold: 5m, measures: {v: {sum: v}, w: {sum: w}}}}}
  with: {cost: v, price: 1}
  set: {cost: w, price: 2}
- {section: ReportMeasure, at: reports.r.measures.m, file: *report, with: {mean: v}, set: {mean: w}}
- {section: ReportMeasure, at: reports.r.measures.m, file: *report, with: {min: v}, set: {min: w}}
- {section: ReportMeasure, at: reports.r.measures.m, file: *report, with: {max: v}, set: {max: w}}
- {section: ReportMeasure, at: reports.r.measures.m, file: *report, with: {time_in: v}, set: {time_in: w}}
- {section: ReportMeasure, at: reports.r.measures.m, file: *report, with: {starts: v}, set: {starts: w}}
- {section: ReportMeasure, at: reports.r.measures.m, file: *report, with: {last: v}, set: {last: w}}
- {section: ReportMeasure, at: reports.r.measures.m, file: *report, with: {sum: v}, set: {sum: w}}
- {section: ReportMeasure, at: reports.r.measures.m, file: *report, with: {sum: v, interval: 15m}, set: {interval: 1h, stamped: end}}
- {section: ReportMeasure, at: reports.r.measures.m, file: *report, with: {count: v}, set: {count: w}}
- {section: MachineHealth, at: health, set: {enabled: false, disk: 50%, memory: 50%, cpu: 50%, patience: 1m, folders: /srv}}
- {section: OutboundConnections, at: outbound, with: {proxy: "http://p:1"}, set: {proxy: "http://p:2", no_proxy: a.example, ca: a.pem}}
- section: Topic
  at: topics.t
  with: {schema: a.json}
  set: {partitions: 2, durability: each, compact: true, accepts: 1, attempts: 2, device_labels: line, per_node: true, backoff: 5s}
- {section: Topic, at: topics.t, with: {history: 1d}, set: {history: 2d}, as: {history: to}}
- {section: ReportSettings, at: reports.r, with: {topic: t, measures: {m: {sum: v}}, to: "smtp://h?to=a@b", send: day}, set: {send: week}, as: {send: command}}
- {section: Topic, at: topics.t, file: {engines: {streams: "kafka://k:9092"}}, set: {replicas: 2, settings: {segment.ms: "1000"}}}
- {section: Retention, at: topics.t.retention, with: {time: 1d}, set: {time: 2d, size: 1GB, strict: true}, as: {time: retention, strict: settings.retention.strict}}
- section: RecordSchema
  at: topics.t.schema
  with: {file: a.json}
  set: {file: b.json, compatibility: none, violation: dead-letter, convert: {"1.0": select * from records}}
- section: Volume
  at: volumes.v
  file: {services: {web: {env: {V: "${volume:v}"}}}}
  with: {size: 1GB}
  set: {size: 2GB, kind: block, expire: 9d, backup: false}
- section: Calendar
  at: calendars.c
  file: {tasks: {job: {trigger: {cron: "0 6 * * *", days: c}}}}
  with: {weekdays: [mon, tue, sat]}
  set: {weekdays: mon, dates: "2030-01-02", file: days.txt, with: workdays, only: workdays, without: workdays}
  as: {file: days, with: days, only: days, without: days}
- section: Blackout
  at: blackouts.b
  file: {tasks: {job: {trigger: {cron: "0 6 * * *", blackouts: b}}}}
  with: {times: "2030-01-01"}
  set: {times: "2030-02-01", file: days.txt}
  as: {times: blackouts, file: blackouts}

- section: Unit
  at: services.web
  set:
    {class: d, description: D, command: [cat], directory: /srv, env: {A: b}, vars: {v: c}, zone: Asia/Tokyo, instances: 2,
     user: nobody, group: nogroup, umask: "027", nice: 3, cpu_affinity: "0", stdin: fifo, incident_log: lost,
     stderr: merge, tty: true, uses_topics: false, success_exit: [3], listen: {http: "tcp://127.0.0.1:8000"}, labels: {a: b},
     watchdog: 9s, reload: HUP, calendar: {start: "06:00", stop: "07:00"}}
  as: {class: nice, vars: command}
- {section: Unit, at: tasks.job, set: {timeout: 1m, concurrency: 2, pool: p, skip: true, retries: 2, rerun_safe: true}}
- section: Unit
  at: services.box
  with: {image: "docker.io/library/a:1"}
  set: {image: "docker.io/library/a:2", entrypoint: [sh], devices: [/dev/null], shm_size: 1GB}
- {section: Unit, at: services.box, with: {image: "docker.io/library/a:1", proxy: 8000, port: 80}, set: {port: 81}}
- section: ContainerMount
  at: services.box.mounts./data
  file: {services: {box: {image: "docker.io/library/a:1"}}}
  with: {source: /srv/a}
  set: {source: /srv/b, read_only: true}
- section: Unit
  at: services.db
  with: {use: postgresql}
  set: {use: redis, version: 16, extensions: pg_trgm, settings: {work_mem: 8MB}, locale: C}
- section: Bind
  at: services.web.bind.db
  file: {services: {db: {use: postgresql}}}
  set: {prefix: DB_, app: shop, read_only: true}
- section: Unit
  at: stages.s
  with: {from: t, to: u, sql: select * from records}
  set:
    {from: w, to: w, sql: select 1 as a from records, lookup: {l: w}, max_delay: 9m, bypass: true, own_process: true,
     formerly: old, start: newest}
- {section: Unit, at: stages.s, with: {from: t, to: u, sql: "select count(*) as n from records", window: 1m}, set: {window: 2m, late: 9s}}
- {section: Unit, at: stages.s, with: {from: t, to: u, sql: "select count(*) as n from records", window: 1m}, set: {upstream_timeout: 1h}}
- {section: Unit, at: stages.s, with: {from: t, to: u, plugin: a}, set: {plugin: b, options: {a: b}}}
- {section: Unit, at: stages.feed, with: {fields: {c: c}}, set: {fields: {c: d}, units: {c: K}, device_interval: changes, format: form, raw: u}}
- {section: Unit, at: stages.s, with: {from: "modbus://*", to: u, hosts: [a], tags: "csv:a.csv"}, set: {hosts: [a, b], tags: "csv:b.csv"}}
- {section: Unit, at: stages.s, with: {from: "modbus://a", to: u, fields: {c: holding 0 int16}}, set: {writable: {c: {values: [1]}}}}
- section: Writable
  at: stages.s.writable.c
  file: {stages: {s: {from: "modbus://a", to: u, fields: {c: holding 0 int16}}}}
  with: {min: 1, max: 2}
  set: {min: 0, max: 3, values: [9], confirm: false, per_day: 5}
- section: StageState
  at: stages.s.state
  file: {stages: {s: {from: t, to: u, sql: select previous.c as c from records}}}
  set: {expire: 9d, max_size: 9MB, late: process}
- {section: Unit, app: true, at: services.web, with: {node: any}, set: {node: every, exclusive: true}}
- {section: Unit, app: true, at: services.web, with: {node: any, exclusive: true}, set: {lease: 90s}}
- {section: Needs, app: true, at: services.web.needs, file: &placed {services: {web: {node: any}}}, set: {memory: 1GB, cpus: 1}}
- {section: Access, app: true, at: services.web.access, file: *placed, set: {read: t, write: t, services: other}}
- section: Upgrade
  app: true
  at: services.web.upgrade
  file: {services: {web: {instances: 2}}}
  set: {sequence: 2, healthy_for: 9s, deadline: 9m, surge: 1, files: a.env, restart: false, on_failure: pause,
        require_readings: false}
- section: SmokeTest
  app: true
  at: &smoke services.web.upgrade.smoke.0
  with: &http {http: "http://127.0.0.1:1/"}
  set: &probe {http: "http://127.0.0.1:2/", every: 9s, timeout: 7s, failures: 9, status: 204, headers: {A: b}}
- {section: SmokeTest, app: true, at: *smoke, with: {tcp: 1}, set: {tcp: 2}}
- {section: SmokeTest, app: true, at: *smoke, with: {exec: [a]}, set: {exec: [b]}}
- {section: SmokeTest, app: true, at: *smoke, with: {log: a}, set: {log: b}}
- {section: SmokeTest, app: true, at: *smoke, with: {sql: select 1, address: "sqlite:a"}, set: {sql: select 2, address: "sqlite:b", expect: "2"}}
- {section: SmokeTest, app: true, at: *smoke, with: {jmx: "a:type=A#B", address: "127.0.0.1:1"}, set: {jmx: "a:type=A#C"}}
- {section: Health, at: services.web.health, with: *http, set: *probe}
- {section: Health, at: services.web.health, with: {tcp: 1}, set: {tcp: 2}}
- {section: Health, at: services.web.health, with: {exec: [a]}, set: {exec: [b]}}
- section: Ready
  at: services.web.ready
  set: {spawned: true, alive: 9s, notify: 9s, fd: 5, log: up, http: "http://127.0.0.1:1/", tcp: 1, exec: [a], within: 9m}
  as: {spawned: ready, notify: ready}
- {section: Ready, at: services.web.ready, with: *http, set: {every: 9s, timeout: 7s, status: 204, headers: {A: b}}}
- section: Restart
  at: services.web.restart
  set:
    {policy: never, backoff: 9s, backoff_max: 9m, factor: 3, jitter: 0.5, intensity: 3 in 1m, on_limit: fail, reset_after: 9m,
     prevent: [3], force: [4]}
- {section: Stop, at: services.web.stop, set: {signal: INT, command: [a], grace: 9s, to: main}}
- {section: Logs, at: services.web.logs, set: {keep: 9MB, keep_for: 9d, backlog: 90MB, file: /srv/web.log}}
- {section: EnvFile, at: services.web.env_file, with: {path: a.env}, set: {path: b.env, required: false}}
- {section: Dependency, at: services.web.depends_on.other, with: {condition: ready}, set: {condition: started, follow: restart}}
- {section: Watch, at: services.web.watch, with: {files: a.env}, set: {files: b.env, settle: 9s, action: restart}}
- section: UnitLimits
  at: services.web.limits
  set:
    {memory: 1GB, cpus: 1, pids: 99, as: 9GB, core: 0, cpu: 99, data: 9GB, fsize: 9GB, memlock: 9, msgqueue: 9, nice: 0,
     nofile: 99, nproc: 99, rss: 9GB, rtprio: 0, rttime: 99, sigpending: 99, stack: 8MB}
- section: Data
  at: services.web.data
  file: {services: {web: {ready: {tcp: 1}}}}
  with: {dump: [a], load: [a]}
  set: {directory: d, size: 1GB, dump: [b], load: [b], timeout: 9m}
- {section: Data, at: services.web.data, with: {timeout: 1m}, file: {volumes: {v: {}}}, set: {volume: v, exclude: x, backup: false}}
- {section: Data, at: services.web.data, file: {services: {web: {ready: {tcp: 1}}}}, set: {load_at_start: true}, needs: {dump: [a]}}
- {section: DataSnapshot, at: services.web.data.snapshot, set: {flush: [a], command: [a], exclude: x}}
- section: Publish
  at: services.web.publish
  with: {port: 8000, name: a.example.com}
  set: {port: 8001, name: b.example.com, more: [8002], peers: [8003], rate_limit: 9}
- section: HttpProxy
  at: services.web.proxy
  with: {listen: 8443, name: a.example.com, tls: true}
  set:
    {listen: 8444, name: b.example.com, path: /a, strict: true, tls: false, redirect: 8080, max_body: 9MB, rate_limit: 9,
     log: false, drain: 9s, overlap: false}
  as: {overlap: hold}
- {section: HttpProxy, at: services.web.proxy, with: {listen: 8000, overlap: false}, set: {hold: 9s}}
- section: AcmeSettings
  at: services.web.proxy.acme
  file: {services: {web: {proxy: {name: a.example.com, tls: auto}}}}
  with: {eab_key_id: a, eab_hmac_key: "${secret:a}"}
  set: {directory: "https://ca.example/d", email: a@example.com, ca: a.pem, profile: p, eab_key_id: b, eab_hmac_key: "${secret:b}"}

- section: FinishBy
  at: tasks.job.finish_by
  with: {time: "06:00"}
  set: {time: "07:00", days: workdays, zone: Asia/Tokyo, stop: true}
- section: Hours
  at: services.web.trigger.calendar
  with: {start: "06:00", stop: "18:00"}
  set: {days: workdays, start: "07:00", stop: "19:00", restart: "12:00", zone: Asia/Tokyo}
- {section: Trigger, at: tasks.job.trigger, set: {on-start: true, on-apply: true, change: /user/a}, as: {on-start: trigger}}
- {section: Trigger, at: services.web.trigger, set: {manual: true}, as: {manual: trigger}}
- {section: Trigger, at: tasks.job.trigger, with: {every: 1m}, set: {every: 2m, from: end}}
- {section: Trigger, at: tasks.job.trigger, with: {after: {web: ready, other: ready}}, set: {after: {web: ready}, any: true, within: 9m}}
- section: Trigger
  at: tasks.job.trigger
  file: {blackouts: {b: "2030-01-01"}}
  with: {cron: "0 6 * * *", days: workdays, except: holidays, missed: latest}
  set:
    {cron: "0 7 * * *", zone: Asia/Tokyo, days: [mon], except: [mon], roll: next, offset: 1, nth: 1, blackouts: b, spread: 9m,
     missed: all, missed_within: 9h, overlap: buffer_all, start_within: 9m}
- {section: Clock, at: tasks.job.trigger.clock, file: {tasks: {job: {trigger: {cron: "0 2 * * *"}}}}, set: {gap: skip, fold: both}}
- {section: DataTrigger, at: tasks.job.trigger.data, with: {topic: t}, set: {mode: coalesce, absent: 9m, topic: u, key: k, where: value.c > 1, formerly: old, start: oldest}}
- {section: DataTrigger, at: tasks.job.trigger.data, with: {topic: t, mode: batch, count: 2, within: 1m}, set: {count: 3, within: 9m}}
- {section: DataTrigger, at: tasks.job.trigger.data, with: {topic: t, absent: 9m}, set: {per_key: true}, as: {per_key: silent_for}}
- section: FileTrigger
  at: tasks.job.trigger.file
  with: {path: in/*.csv}
  set: {mode: coalesce, absent: 9m, path: in/*.txt, ignore_case: true, stable: 9s, size_min: 9kB}
  as: {ignore_case: path}
- {section: FileTrigger, at: tasks.job.trigger.file, with: {path: in/*, mode: batch, count: 2, within: 1m}, set: {count: 3, within: 9m}}
