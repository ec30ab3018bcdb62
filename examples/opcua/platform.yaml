# Collects readings from an OPC UA server. See README.md.

platform: opcua

vars:
  endpoint: opc.tcp://127.0.0.1:14840

topics:
  readings: {retention: 1d}

services:

  simulator:                # to use a real server, delete this service and change `endpoint`
    command: [python, opcua_simulator.py, "${endpoint}"]

stages:

  plc:
    from: ${endpoint}?namespace=urn:example:plant&every=250ms
    fields:                 # without fields, `hw stage try plc` lists the server's variables
      level: s=Tank.Level
      strokes: s=Pump.Strokes
    to: readings
