"""Triggers, their input, and pools. `core/scheduling/` decides when tasks run."""
