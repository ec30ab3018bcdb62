"""Endpoints for topics, records, consumer groups and stages."""
