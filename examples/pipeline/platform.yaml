platform: pipeline
services:
  hub: {use: mosquitto}
  db: {use: postgresql}
  lake: {use: s3}
  devices: {command: [python, devices.py, "15503"], bind: [hub]}    # simulates the PLC and the sensors
stages:
  boiler: {from: "modbus://127.0.0.1:15503/1", fields: {celsius: holding 0 int16 * 0.1}, to: readings}
  sensors: {from: "service:hub/plant/#", to: readings}
  averages:
    from: readings
    window: 10s
    sql: select key, avg(celsius) as celsius, count(celsius) as samples from records group by key
    to: ["service:db?table=averages", "service:lake/averages/?every=30s"]
