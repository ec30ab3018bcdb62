"""The part of the PostgreSQL connector that runs in a stage."""
