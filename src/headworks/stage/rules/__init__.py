"""Evaluates alert rules on the records of a topic."""
