"""A system process of 0.5.0 imports `sender` for its first alert, which may follow an update in place."""
