"""The shared store in a PostgreSQL database, directly or through PgBouncer.

`tables.sql` (the tables, and the functions that change them) · `requests.py` (transactions on their way there and back)
· `primary.py` (which server) · `connections.py` (connections, and what their errors mean) · `reader.py` (reads, and
which history they are of) · `writer.py` (many transactions in one commit) · `follower.py` (watches, ended leases, old
history) · `engine.py` (the whole). Begin with `tables.sql`.
"""
