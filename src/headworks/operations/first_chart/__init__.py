"""`hw init --from URL`: the files of a platform that collects, archives and charts the readings of a device.

drafting.py        the procedure; start here
device_url.py      validates the URL, and replaces its passwords with secrets
tag_lists.py       writes the discovered points as a list, or takes the user's list
panels.py          chooses the charts from the first readings
platform_text.py   writes platform.yaml

Connectors take part through `connector_api/discovery.py`. Everything that a device sends is untrusted text.
"""
