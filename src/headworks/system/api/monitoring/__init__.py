"""Endpoints for the platform's status, health and metrics."""
