"""A system process of 0.5.0 starts these programs after an update in place. The code is in `host/smoke_tests/`."""
