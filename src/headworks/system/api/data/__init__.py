"""The unit API, and endpoints for the data that units share: values, reports, messages and the store."""
