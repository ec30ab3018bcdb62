# Stores topics in an external Kafka cluster with TLS and SASL. Apply this overlay with `hw up . -f cluster.yaml`.
# Without TLS or SASL, `streams: "kafka://k1:9092,k2:9092"` is enough.

engines:
  streams:
    servers: [k1:9093, k2:9093]      # bootstrap servers
    tls:                             # `tls: true` uses the system trust store
      ca: cluster/ca.pem             # CA certificates that verify the cluster
      certificate: cluster/own.pem   # client certificate, for mutual TLS
      key: cluster/own.key           # its private key
      key_password: ${secret:key}    # passphrase of the key
      check_host: true               # false disables host name verification
    sasl:
      mechanism: SCRAM-SHA-512       # or SCRAM-SHA-256, PLAIN
      username: plant
      password: ${secret:kafka}      # the file secrets/kafka in the platform's home; or ${file:kafka.password}
      insecure: false                # true permits the login without tls
