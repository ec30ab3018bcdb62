"""Tables as sources (`table_source.py`) and targets (`tables.py`). Each connector supplies its dialect."""
