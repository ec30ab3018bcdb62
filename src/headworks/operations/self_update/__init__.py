"""Installs other versions of Headworks.

    environment.py   installs a version in a virtual environment
    rehearsal.py     test-starts it with a copy of the state
    cluster.py       updates the nodes of a cluster

`cli/platform_upgrade/` switches this node, and `system/nodes/version_convergence.py` finds nodes that lag behind.
"""
