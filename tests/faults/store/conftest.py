"""Fixtures for the cluster store."""

from support.store_postgresql import postgresql_engines, postgresql_server  # noqa: F401
