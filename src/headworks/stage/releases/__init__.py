"""Records which release of a deployed app has processed which records, and undoes the work of a rejected one.

    tracker.py          called by a delivery: opens spans, and moves the position back or reports an incident
    review.py           decides which of the two applies (pure)
    incident_text.py    the text of that incident
    journal_store.py    keeps the journal (`model/releases/record_spans.py`) beside the stage's positions
    resend.py           the part of `hw stage repair` that runs with the environment of the stage

The journal is written when a release first opens a target, and once more before its first result. A span without that
mark has written nothing, even after a power cut, so processing it again cannot cause a duplicate.
"""
