"""Endpoints for the platform's status, health, alerts and metrics."""
