"""Access grants, and the versions of secrets."""
