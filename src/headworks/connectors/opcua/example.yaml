# Subscribes to a variable of the OPC UA server on port 4840.
#   hw up example.yaml -d
#   hw topic tail -f readings
platform: opcua-example
stages:
  plc:
    from: opc.tcp://127.0.0.1:4840?namespace=urn:example:plant
    fields:
      level: s=Tank.Level
    to: readings
