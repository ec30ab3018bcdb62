"""Endpoints that start the console and interactive sessions."""
