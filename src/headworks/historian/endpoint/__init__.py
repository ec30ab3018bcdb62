"""The read-only SQL endpoint: the tables of `hw query`, served with PostgreSQL's protocol.

The listening process, which `system/processes/sql_endpoint.py` supervises, never loads DuckDB:

__main__.py    the process
server.py      accepts connections: TLS, limits, the login and cancellation
access.py      checks tokens
connection.py  the simple and extended query protocols
protocol.py    the bytes of messages
values.py      PostgreSQL's types, and their text and binary formats
session.py     splits statements, and runs those that only change the session
pool.py        runs jobs in the workers, and spools their results

A worker runs one statement at a time in `historian/queries/engine.py`:

worker.py      runs a job, and encodes and redacts its rows
dialect.py     rewrites the syntax tree: parameters, schemas and PostgreSQL's own syntax
agreement.py   makes functions and operators mean what they do in PostgreSQL, or refuses them
catalog.py     the system tables and functions that clients use, as declared in `catalog.sql`
"""
