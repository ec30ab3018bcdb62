"""The program behind `stages:`. It reads records from a source, transforms them and writes them to targets.

    python -m headworks.stage          # runs as a unit, configured by HEADWORKS_STAGE

    interface.py    the source and target interfaces, and positions
    assemble.py     creates sources and targets from their declarations in `headworks/connectors/`
    delivery.py     the read-transform-write loop
    transform.py    SQL and program transforms; `plugin.py` calls plugins
    topics.py       topic sources; `topic_target.py` has topic targets
    chain.py        live insertion, removal and reordering of stages, with `chain_steps.py`
    running.py      runs the deliveries and reports their status; `incidents.py` reports data loss
    worker.py       runs many stages in one process; `placeholder.py` is the process of each of them

Each target has its own delivery and position, so a slow target does not delay the others. Records and position are
committed in one transaction of the target, so a killed stage neither loses nor duplicates records.
"""
