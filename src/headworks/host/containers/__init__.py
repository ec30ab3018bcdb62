"""Rootless podman for units with `image:`.

`support.py` checks the machine, `podman.py` invokes the tools, `pins.py` records the digests of tags, and `images.py`
stores images. `owned_files.py` reaches the files of subordinate IDs through `file_agent.py`, and `network.py` sets up
private networks. `system/runs/hooks/container.py` starts containers.
"""
