# A pumping station with three pumps. Start it with `hw up .`; README.md has things to try.

platform: station

vars:
  plc_port: 15502           # change it if the port is in use

topics:
  readings: {retention: 2d, history: 730d}  # the stage `archive` keeps the history

stages:                     # collect, transform and store records without code
  pumps:
    from: modbus://*:${plc_port}?every=1s
    hosts: csv:pumps.csv    # the device list
    fields:
      level: holding 0 uint16 * 0.001
      flow: holding 1 uint16 * 0.1
      pressure: holding 2 uint16 * 0.001
      temperature: holding 3 uint16 * 0.1
      running: holding 4 bit0
      stop_level: holding 5 uint16 * 0.01
    writable:               # `hw values write pump-1 stop_level 1.2`
      stop_level: {min: 0.5, max: 2}
    units: {level: m, flow: m³/h, pressure: bar, temperature: °C, stop_level: m}
    to: readings
    depends_on: {plc: ready}

  averages:
    from: readings
    window: 1m
    sql: select key, avg(level) as level, count(*) as readings from records where quality = 'good' group by key
    to: minutes

alerts:                     # mail.yaml sends them, and the report
  rules:
    high-level: {topic: readings, when: level > 3, until: level < 2.5, message: "{key}: the tank is at {level:.1f} m"}

shifts: {early: "06:00", late: "14:00", night: "22:00"}
reports:                    # `hw report pumping`
  pumping:
    title: Pumping by shift
    topic: readings
    keys: csv:pumps.csv
    by: district
    per: shift
    period: 3d
    measures:
      volume: {integral: flow, unit: m³}
      running: {time_in: flow > 10, unit: h}
      starts: {starts: flow > 10}

console: {}
dashboards:
  pumps:
    title: Pumping station
    topic: readings
    period: 1d
    panels:
      - {value: level, key: pump-*, title: Tank level}
      - {value: running, key: pump-*, title: Pumps, words: [stopped, running]}
      - {trend: level, key: pump-*, title: Tank level}
      - {trend: flow, key: pump-3, title: Old town, compare: [{field: temperature, lane: 2}, {field: running, lane: 3}]}
      - {bars: pumping.volume, title: Volume by shift}

services:                   # your own long-running programs
  plc:                      # simulates the pumps' controllers
    command: [python, plc.py, --port, "${plc_port}"]
    ready: {tcp: "${plc_port}"}

  history:                  # loads five simulated days and exits; as a task, it would delay `hw up --wait`
    command: [python, history.py]
    ready: spawned
    restart: on-failure
    depends_on: {archive: ready, pumps: ready}

tasks:                      # your own programs that run to completion
  report:
    command: [python, report.py]
    trigger: {cron: "*/5 * * * *"}
    retries: 3
    depends_on: {pumps: ready}

  storm:                    # `hw run storm` floods a tank, which raises the alarm
    command: [python, storm.py, --port, "${plc_port}"]
    depends_on: {plc: ready}
