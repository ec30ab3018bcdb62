# The platform of factory.py, which writes the CSV files and sets the variables.
platform: factory
vars: {mqtt: "mqtt://127.0.0.1:1883", plc: "opc.tcp://127.0.0.1:4840", database: "postgresql://postgres@127.0.0.1/factory"}
stages:
  meters: {from: "modbus://*/1?every=1s", hosts: "csv:meters.csv", tags: "csv:registers.csv", to: readings}
  plc: {from: "${plc}?namespace=urn:factory", tags: "csv:tags.csv", to: readings}
  sensors: {from: "${mqtt}/plant/#", to: readings}
  archive: {from: readings, to: "parquet:archive/"}
  means:
    from: readings
    window: 10s
    sql: select key, avg(coalesce(r0, value, celsius)) as mean, count(*) as n from records where coalesce(r0, value, celsius) > 0 group by key
    to: ${database}?table=means
alerts:
  rules:
    r0-high: {topic: readings, when: r0 > 90}
    r0-trip: {topic: readings, when: r0 > 95, until: r0 < 85}
    r1-high: {topic: readings, when: r1 > 90}
    r1-trip: {topic: readings, when: r1 > 95, until: r1 < 85}
    r2-high: {topic: readings, when: r2 > 90}
    r2-trip: {topic: readings, when: r2 > 95, until: r2 < 85}
    r3-high: {topic: readings, when: r3 > 90}
    r3-trip: {topic: readings, when: r3 > 95, until: r3 < 85}
    r4-high: {topic: readings, when: r4 > 90}
    r4-trip: {topic: readings, when: r4 > 95, until: r4 < 85}
    r5-high: {topic: readings, when: r5 > 90}
    r5-trip: {topic: readings, when: r5 > 95, until: r5 < 85}
    r6-high: {topic: readings, when: r6 > 90}
    r6-trip: {topic: readings, when: r6 > 95, until: r6 < 85}
    r7-high: {topic: readings, when: r7 > 90}
    r7-trip: {topic: readings, when: r7 > 95, until: r7 < 85}
    r8-high: {topic: readings, when: r8 > 90}
    r8-trip: {topic: readings, when: r8 > 95, until: r8 < 85}
    r9-high: {topic: readings, when: r9 > 90}
    r9-trip: {topic: readings, when: r9 > 95, until: r9 < 85}
    line0: {topic: readings, key: "line0_*", when: value > 90}
    line1: {topic: readings, key: "line1_*", when: value > 90}
    line2: {topic: readings, key: "line2_*", when: value > 90}
    line3: {topic: readings, key: "line3_*", when: value > 90}
    line4: {topic: readings, key: "line4_*", when: value > 90}
    line5: {topic: readings, key: "line5_*", when: value > 90}
    line6: {topic: readings, key: "line6_*", when: value > 90}
    line7: {topic: readings, key: "line7_*", when: value > 90}
    line8: {topic: readings, key: "line8_*", when: value > 90}
    line9: {topic: readings, key: "line9_*", when: value > 90}
    line10: {topic: readings, key: "line10_*", when: value > 90}
    line11: {topic: readings, key: "line11_*", when: value > 90}
    line12: {topic: readings, key: "line12_*", when: value > 90}
    line13: {topic: readings, key: "line13_*", when: value > 90}
    line14: {topic: readings, key: "line14_*", when: value > 90}
    line15: {topic: readings, key: "line15_*", when: value > 90}
    line16: {topic: readings, key: "line16_*", when: value > 90}
    line17: {topic: readings, key: "line17_*", when: value > 90}
    line18: {topic: readings, key: "line18_*", when: value > 90}
    line19: {topic: readings, key: "line19_*", when: value > 90}
    above90: {topic: readings, when: celsius > 90}
    above91: {topic: readings, when: celsius > 91}
    above92: {topic: readings, when: celsius > 92}
    above93: {topic: readings, when: celsius > 93}
    above94: {topic: readings, when: celsius > 94}
    above95: {topic: readings, when: celsius > 95}
    above96: {topic: readings, when: celsius > 96}
    above97: {topic: readings, when: celsius > 97}
    above98: {topic: readings, when: celsius > 98}
    above99: {topic: readings, when: celsius > 99}
