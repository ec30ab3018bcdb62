"""Endpoints for logs, events and their archives."""
