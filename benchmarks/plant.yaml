# The plant of whole_platform.py: 200 MQTT sensors and one Modbus device, each at 1 Hz.
platform: plant
vars:
  mqtt: mqtt://127.0.0.1:1883
  device: modbus://127.0.0.1:502/1
  database: postgresql://postgres@127.0.0.1/plant
stages:
  sensors: {from: "${mqtt}/plant/#", to: raw}
  meter:
    from: ${device}?every=1s
    fields: {volts: holding 0 uint16, amps: holding 1 uint16, level: holding 2 uint16}
    to: meter
  clean:
    from: raw
    to: clean
    sql: select n, sensor, sent, celsius * 1.8 + 32 as fahrenheit from records where quality = 'good'
  store: {from: clean, to: ["${database}?table=readings", "parquet:archive/"]}
  means:
    from: clean
    window: 10s
    sql: select sensor as key, avg(fahrenheit) as mean, count(*) as n from records group by sensor
    to: ${database}?table=means
  meters: {from: meter, to: "${database}?table=meter"}
