"""The containers, limits, volumes and routes of units, and the selection of units by commands."""
