"""Shared by the sources of all device protocols. The protocols themselves are in `headworks/connectors/`."""
