"""Access grants: `registry.py` stores them, and `propagation.py` passes them on to sshd and to other servers."""
