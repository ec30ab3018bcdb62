"""The program behind `stages:`. It reads records from a source, transforms them and writes them to targets.

    python -m headworks.stage          # runs as a unit, configured by HEADWORKS_STAGE

    interface.py    the source and target interfaces
    assemble.py     creates sources and targets from their declarations in `headworks/connectors/`
    delivery.py     the read-transform-write loop
    running.py      runs the deliveries and reports their status; `incidents.py` reports data loss
    worker.py       runs many stages in one process; each joins through `placeholder.py` or `worker_door.py`
    tick/           one fetch and one commit for all healthy stages of a worker
    transforms/     decoding, and SQL and program transforms; `plugin.py` calls plugins
    windowing/      event-time windows
    alarms/         alert rules
    positions/      which of the positions in a target belong to a stage
    releases/       which release has processed which records, and what follows from a rollback
    kafka/          topics, and live insertion, removal and reordering of stages
    databases/      what the connectors of all databases share
    capture/        captured changes in transforms
    polling/        the poller of all polled protocols
    signals/        what the sources of all device protocols share

Each target has its own delivery and position, so a slow target does not delay the others. Records and position are
committed in one transaction of the target, so a killed stage neither loses nor duplicates records.
"""
