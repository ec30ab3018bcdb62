"""A worker runs its stages as one tick: one thread fetches for all, gives each its turn, and commits once.

    fetch all topics → each stage transforms its frame → one shared commit → each stage confirms and reports

    tick.py      the rounds, and the watchdog that takes a slow stage out of them
    seat.py      moves a delivery between its own thread and the tick
    feed.py      the shared fetch, and the frames that wait for each reader
    reader.py    a topic source's end of the feed
    ticks.py     creates the tick of a process

A delivery is in the tick only while all is well. It opens, retries, catches up and stops in its own thread, so it keeps
its position, fencing and errors, and delays no other. One whose target can block always has a thread, and only shares
the frames. Rules have a stage of their own (`alarms/lane.py`).
"""
