# Polls three objects of the BACnet/IP device on port 47808.
#   hw up example.yaml -d
#   hw topic tail -f readings
platform: bacnet-example
stages:
  ahu:
    from: bacnet://127.0.0.1:47808?every=5s
    fields:
      supply_air: analog-input:1
      fan: binary-output:1
      mode: multi-state-value:1
    to: readings
