"""The cluster components of the system process: membership, leadership, assignments and leases.

Start with `membership.py`. Node identity and the client side are in `headworks/nodes/`.
"""
