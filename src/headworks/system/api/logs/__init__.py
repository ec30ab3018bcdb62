"""Endpoints for the output of units."""
