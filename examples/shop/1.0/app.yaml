# `hw deploy examples/shop/1.0` tests and deploys this directory. Its units are shop/migrate, shop/api, shop/worker.
app: shop
release: "1.0"
test: [[python3, -m, unittest, -v]]
shared: [shop.db]                       # one database for all releases

tasks:
  migrate:                              # release task: runs once per release, before the services are updated
    command: [python, migrate.py]
    upgrade: {sequence: 1}

services:
  api:
    command: [python, api.py]
    instances: 2                        # replaced one at a time, so one is always serving
    listen: {http: "tcp://127.0.0.1:18490"}
    ready: {http: "http://127.0.0.1:18490/orders", within: 5s}
    upgrade:
      sequence: 2                       # units with equal numbers are updated together
      healthy_for: 2s                   # how long each instance must be healthy before the next is replaced
      deadline: 20s                     # roll back if the unit is not healthy by then

  worker:                               # totals the sales from the topic `orders`
    command: [python, worker.py]
    upgrade: {sequence: 3, healthy_for: 2s}
