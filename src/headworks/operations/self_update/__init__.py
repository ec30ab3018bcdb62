"""Installs other versions of Headworks.

    environment.py   installs a version in a virtual environment
    rehearsal.py     test-starts it with a copy of the state
    upgrade.py       switches this node to it, or back
    installed.py     switches to the code that pip has installed
    cluster.py       updates the nodes of a cluster

`bundle_installer.py` installs a bundle into the directory that `installation.py` describes.

`update_path.py` refuses platforms that are too old, and `upgrade_notes.py` reports the units that an update affects.

`host/launcher.py` selects the version to run, and `system/cluster/fleet/version_convergence.py` finds nodes that lag
behind.
"""
