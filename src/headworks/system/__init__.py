"""The system process: decides what runs, records it, and answers requests. `loop/` decides and commits, `runs/` acts,
`api/` answers. `assemble.py` connects the parts, and `serving.py` adds the observers and the API.
"""
