"""The `specs` of stages, the `graph` between them, and their positions and counts."""
