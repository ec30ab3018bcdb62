"""Shared data types, free of clocks, randomness, I/O, async and logging.

`specs` and `triggers` describe the configuration, `state` the runtime state, and `events` and `actions` the input and
output of the control loop. `codec` serialises the state for the store. The packages are the subjects, named as in
`core/`.
"""
