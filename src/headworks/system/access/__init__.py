"""Access grants: `registry.py` stores them, and `propagation.py` passes them on to sshd and to other servers.

`unit_users.py` lists the local users that need no grant or credential to use the platform's listeners.
"""
