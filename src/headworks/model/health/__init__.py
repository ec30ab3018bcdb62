"""The `conditions` of a node, and the health `tree` that is derived from its `machine_readings`."""
