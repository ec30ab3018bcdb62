"""The unit API, and endpoints for the data that units share: their own reports, messages and the store."""
