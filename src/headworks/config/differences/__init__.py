"""The settings that differ between two configurations, for plans and the change history. Pure.

`values.py` lists every field of a spec under its configuration key, so a new field appears without further work.
`compare.py` pairs the values, `masking.py` hides their secrets, and `risks.py` marks the dangerous changes.
`report_effects.py` marks those that change the past of a report.
"""
