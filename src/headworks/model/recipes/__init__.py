"""Provisioned services, and the bindings of their clients."""
