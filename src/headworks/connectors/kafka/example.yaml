# Copies a topic to the Kafka cluster on port 9093, and reads the copy back.
#   hw up example.yaml -d
#   hw topic produce readings '{"level": 1.5}'
#   hw topic tail -f copies
platform: kafka-example
topics:
  readings: {}
stages:
  upload:
    from: readings
    to: kafka://127.0.0.1:9093/plant.readings
  download:
    from: kafka://127.0.0.1:9093/plant.readings
    to: copies
