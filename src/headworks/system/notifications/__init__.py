"""Sends the alerts of `alerts.to` and the heartbeat. Neither needs the store, the topics or free disk space."""
