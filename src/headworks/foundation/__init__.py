"""Small modules that every layer uses: files, sockets, HTTP, time, formatting and redaction."""
