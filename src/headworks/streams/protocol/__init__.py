"""Encoding and decoding of the Kafka wire protocol, without I/O.

Start with `frames.py` (framing) and `api.py` (API declarations). APIs are grouped in modules such as `topics.py` and
`groups.py`, which also document the broker's behaviour and omissions. `fields.py` defines the field notation.
`produce.py` and `fetch.py` have specialized codecs because they carry all record data.

To add an API, declare it here and decorate its handler in `broker/` with `@handles`.
"""
