# Collects messages from the MQTT broker on port 1883, and publishes the high levels.
#   hw up example.yaml -d
#   mosquitto_sub -t alarms/level &
#   mosquitto_pub -r -t plant/tank -m '{"level": 1.5}'
platform: mqtt-example
stages:
  sensors:
    from: mqtt://127.0.0.1:1883/plant/#
    to: readings
  high:
    from: readings
    sql: select level from records where level > 1
    to: mqtt://127.0.0.1:1883/alarms/level
