"""Endpoints for devices and live values."""
