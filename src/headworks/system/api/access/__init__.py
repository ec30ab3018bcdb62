"""Access control for grants.

`gate.py` authenticates a request, and `enforcement.py` checks the role that its endpoint declares and redacts the
response. `app_scope.py` confines the grants that have an app. The endpoints of `hw access` are in `access.py`.
"""
