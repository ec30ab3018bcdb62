# Forwards the per-minute averages to an external Kafka cluster: `hw up . -f uplink.yaml`.
# Set your cluster's address below. The client is in the extra `kafka`.

vars:
  central: 127.0.0.1:9092

stages:
  uplink: {from: minutes, to: "kafka://${central}/station.minutes"}
