"""Decision logic as pure functions: no clock, randomness, I/O, async or logging.

`turn.py` runs one iteration of the control loop: `fold.py` applies events to the state, and `decide.py` derives
decisions from it. The rules are grouped by subject in `supervision/`, `scheduling/`, `releases/`, `cluster/`,
`health/` and `alarms/`.
"""
