"""Change data capture from PostgreSQL's logical replication."""
