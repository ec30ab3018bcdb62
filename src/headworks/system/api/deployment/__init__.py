"""Endpoints for the configuration, apps and releases, and their services, secrets and volumes."""
