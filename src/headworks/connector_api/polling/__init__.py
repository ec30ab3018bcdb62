"""Declares and validates polled sources. `stage/polling/` polls them.

driver.py          the interface of a protocol; `headworks/drivers/` publishes it
connector.py       the part of a declaration that all polled sources share
builtin_drivers.py the whole declaration of a driver that has its own scheme
addresses.py       hosts and ports; `lists.py` has the columns of `hosts` and `tags`
fields.py          scaling and types
exact_values.py    the inverse of that scaling, for writes
devices.py         resolves and validates a stage's devices and fields
"""
