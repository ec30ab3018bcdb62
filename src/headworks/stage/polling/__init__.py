"""The poller, which serves every polled protocol. Start at `source.py`; `connector_api/polling/` declares it."""
