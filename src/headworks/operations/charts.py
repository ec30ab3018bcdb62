"""A console of 0.5.0 starts this module after an update in place. The code is in `historian/charts/`."""

import runpy

runpy.run_module("headworks.historian.charts", run_name="__main__")
