"""Endpoints for alerts, their episodes, silences and notifications, and for the reports of rules."""
