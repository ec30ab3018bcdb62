description: Mosquitto MQTT broker
programs:
  commands: [mosquitto, mosquitto_passwd, mosquitto_sub]
  path: [/usr/sbin]
  apt: mosquitto mosquitto-clients
  conda: mosquitto=2
  version_option: -h
  version_min: "2"
  version_tested: "2.1"
users: [mosquitto]
ports: {port: 1883}
vars:
  autosave_interval: 300
  max_queued_messages: 100000
  max_queued_bytes: 268435456
  max_packet_size: 2097152
  config: ""
service:
  command: [sh, "${recipe_dir}/server.sh", run]
  env:
    DATA_DIR: ${data_dir}
    XDG_CONFIG_HOME: ${data_dir}/clients  # default options of mosquitto_pub and mosquitto_sub
    PORT: ${port}
    ADMIN_PASSWORD: ${admin_password}
    EXTRA_ACCOUNTS: ""
    ACCOUNT_TOPICS: ""
    CONFIG: |
      autosave_interval ${autosave_interval}
      max_queued_messages ${max_queued_messages}
      max_queued_bytes ${max_queued_bytes}
      max_packet_size ${max_packet_size}
      ${config}
  ready: {exec: [sh, "${recipe_dir}/server.sh", check], timeout: 10s, within: 1h}
  health: {exec: [sh, "${recipe_dir}/server.sh", health], every: 5s, timeout: 10s, failures: 5}
  stop: {to: main, grace: 2m}
  reload: HUP
  incident_log: messages (are being|were) dropped|oversize (packet|payload)|^damaged data was set aside|^messages
    acknowledged between (?P<incident>.+) and .+ may be lost
  data:
    snapshot:
      flush: [sh, "${recipe_dir}/server.sh", dump]
      exclude: [mosquitto.db.new, mosquitto.pid, started, started.new]
    dump: [sh, "${recipe_dir}/server.sh", dump]
    load_at_start: true
accounts: [sh, "${recipe_dir}/server.sh", accounts]
binding:
  MQTT_URL: &url mqtt://${username}:${password}@127.0.0.1:${port}
address: *url
when:
  nodes:  # independent brokers with the same accounts; a client's address is that of the member on its node
    ports: {port: 11883}  # leaves 1883 free for a listener on all addresses
    replication: {quorum: one}
