# Polls unit 1 of the Modbus TCP server on port 5020.
#   hw up example.yaml -d
#   hw topic tail -f readings
platform: modbus-example
stages:
  meter:
    from: modbus://127.0.0.1:5020/1?every=1s&order=CDAB
    fields:
      volts: holding 0 float32
      celsius: holding 2 int16 * 0.1
    to: readings
