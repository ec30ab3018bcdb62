"""The running side of the Redis connector.

connection.py      the only module that imports redis-py
entries.py         converts between records and stream entries
stream_reader.py   reads a stream; `bookmarks.py` has its positions, and detects losses
stream_writer.py   appends to a stream; `slots.py` has the positions that it stores
driver.py          polls keys and hashes
"""
