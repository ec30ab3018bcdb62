"""An at-least-once consumer: appends each order to a file."""

import sys

from headworks.unit import topics

with open(sys.argv[1], "a") as file:
    for order in topics.read("orders"):
        print(order.json()["id"], file=file, flush=True)
