"""The former name of `host/smoke_tests/database.py`."""

import runpy

runpy.run_module("headworks.host.smoke_tests.database", run_name="__main__")
