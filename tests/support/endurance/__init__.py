"""The endurance test: one platform with real processes, seeded faults, and an independent checker.

configuration.py   the platform and its apps; `programs/` has their code
world.py           the server and the edge node; `outside.py` has the receiver and the uplink
workloads.py       the sources of numbered records, and the routes on which they must arrive
operations.py      the faults, disruptions and changes; `backups.py` has those on the repository
plan.py            the order of the operations for a seed
driver.py          applies the plan, repairs like an operator, and collects the evidence
watcher.py         follows the conditions; `trace.py` records the run
checker.py         judges the evidence; pure, and independent of Headworks
"""
