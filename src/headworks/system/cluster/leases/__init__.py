"""Leases and task records, which let only one node at a time run a unit."""
