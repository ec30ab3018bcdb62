"""The part of the SQLite connector that runs in a stage."""
