"""Producers of conditions, one per subject. `survey.py` runs them."""
