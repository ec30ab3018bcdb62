"""The sockets and the HTTP server that carry the API (`system/api/`), for local clients and for other nodes."""
