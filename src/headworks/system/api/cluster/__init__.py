"""Endpoints for nodes, assignments, replicated services and the cluster store."""
