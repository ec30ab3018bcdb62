# Clients that use the embedded broker with a name and a password. A layer on top of platform.yaml, as cluster.yaml is.

broker:
  listen: 0.0.0.0:9093               # for clients of other machines
  address: plant.example.com:9093    # what they are told, behind a router; default: the address that they have used
  tls:                               # read again when the files change
    certificate: broker/site.pem     # for the name that clients use, with what leads to the authority that they trust
    key: broker/site.key
  users:
    central:
      password: ${secret:central}    # the file secrets/central in the platform's home; or ${file:central.password}
      read: ["plc.*"]                # topics, also as patterns
      write: orders
      groups: ["central*"]           # consumer groups and transactional ids; default: its name, `central-*`, `central.*`
      write_rate: 1MB                # its quota, in bytes a second
      read_rate: 10MB
  local_login: true                  # programs of other users of this machine need a name and password, too
