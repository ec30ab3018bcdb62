"""Formats alerts and sends them to webhooks and mail servers, for the system process and for `hw alert`."""
