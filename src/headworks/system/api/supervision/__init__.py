"""Endpoints for units, their schedules, and the requests that control them."""
