"""The definitions of the reports and dashboards that show the history of a topic."""
