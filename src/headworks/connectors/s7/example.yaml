# Polls two Siemens controllers, which listen on the ports 1102 and 1103 instead of 102.
#   hw up example.yaml -d
#   hw topic tail -f readings
platform: s7-example
stages:
  presses:
    from: s7://*?slot=1&every=1s
    hosts: [press-1=127.0.0.1:1102, press-2=127.0.0.1:1103]
    fields:
      bar: DB1.DBD4 REAL
      celsius: MW10 INT * 0.1
      running: Q0.1
    to: readings
