"""Endpoints for the platform's events and their archives, and the recording of changes."""
