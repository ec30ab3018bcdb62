"""Converts what earlier releases stored in a home. No other code knows their formats."""
