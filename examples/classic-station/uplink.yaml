# Forwards the per-minute averages to an external Kafka cluster: `hw up . -f uplink.yaml`.
# Set your cluster's address below, and install the client with `pip install 'headworks[kafka]'`.

version: 1

vars:
  central: 127.0.0.1:9092

stages:
  uplink: {from: plc.minutes, to: "kafka://${central}/station.minutes"}
