"""Carries captured changes through transforms. The capture itself is in `headworks/connectors/postgresql/`."""
