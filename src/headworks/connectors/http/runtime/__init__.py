"""The part of the HTTP connector that runs in a stage."""
