"""Renders alerts and episodes for `hw alert`."""
