# Polls two Logix controllers, which listen on the ports 14818 and 14819 instead of 44818.
#   hw up example.yaml -d
#   hw topic tail -f readings
platform: logix-example
stages:
  pumps:
    from: logix://*?slot=0&every=1s
    hosts: [east=127.0.0.1:14818, west=127.0.0.1:14819]
    fields:
      flow: Pump.Flow REAL
      litres: Program:Main.Totals[2] DINT * 10
      running: Status.3
    to: readings
