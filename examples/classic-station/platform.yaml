# A pumping station. Records readings from a Modbus PLC and from this machine, aggregates them every minute and raises
# alarms. Start it with `hw up .` in this directory; see README.md for things to try.

version: 1
platform: station

vars:
  plc_port: 15502           # the PLC's port; change it if it is in use
  speed: 10                 # run the simulation at ten times real time

topics:                     # watch the readings with `hw topic tail -f plc.readings`
  plc.readings: {retention: 1d, schema: readings.json}
  host.readings: {retention: 1d, schema: readings.json}

classes:                    # settings that units inherit
  program:
    env:
      STATION_DATA: ${home}/station
    restart: {policy: always, backoff: 200ms, backoff_max: 10s}
    stop: {grace: 5s}

stages:                     # move and transform records without custom code
  plc-poller:               # `hw stage try plc-poller` shows the raw registers
    from: modbus://127.0.0.1:${plc_port}/1?every=1s&name=plc
    fields:                 # also published as live values: `hw values watch`
      level: holding 0 uint16 * 0.001         # m
      flow: holding 1 uint16 * 0.1            # m³/h
      pressure: holding 2 uint16 * 0.001      # bar
      temperature: holding 3 uint16 * 0.1     # °C
      pump: holding 4 uint16
    sql: select level, flow, pressure, temperature, pump from records where quality = 'good'
    to: plc.readings
    depends_on: {plc: ready}

  minutes:                  # per-minute averages: `hw topic tail -f plc.minutes`
    from: plc.readings
    to: plc.minutes
    window: 1m
    sql: select avg(level) as level, max(level) as highest, avg(flow) as flow, count(*) as readings from records

services:                   # long-running units

  plc:                      # a simulator; to use a real PLC, delete it and point plc-poller at yours
    class: program
    command: [python, plc.py, --port, "${plc_port}", --speed, "${speed}"]
    ready: {tcp: "${plc_port}"}
    health: {tcp: "${plc_port}", every: 10s}

  host-metrics:
    class: program
    command: [python, host_metrics.py, --every, "5"]

  recorder:
    class: program
    command: [python, recorder.py, --every, "10"]    # fewer, larger transactions reduce SD card wear
    depends_on: {tables: succeeded}
    ready: {notify: 60s}
    watchdog: 60s           # restarted if it sends no heartbeat for this long

  alarm:
    class: program
    command: [python, alarm.py]
    depends_on: {recorder: ready}

tasks:                      # units that run to completion

  tables:                   # creates the database before the units that use it start
    command: [python, database.py]
    env: {STATION_DATA: "${home}/station"}
    trigger: on-start
    rerun_safe: true

  rollup:
    command: [python, rollup.py]
    env: {STATION_DATA: "${home}/station"}
    depends_on: {recorder: ready}
    trigger: {cron: "* * * * *"}
    rerun_safe: true        # idempotent

  report:
    command: [python, report.py]
    env: {STATION_DATA: "${home}/station"}
    trigger: {after: {rollup: succeeded}}
    rerun_safe: true

  storm:                    # `hw run storm` simulates heavy rain, which raises the level and triggers an alarm
    command: [python, storm.py, --port, "${plc_port}"]
    depends_on: {plc: ready}
