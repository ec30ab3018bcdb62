"""The part of the line connectors that runs in a stage.

follower.py    the source that follows files, with
  listing.py     which files exist, and since when
  tracker.py     which of them are known, whatever their current names
  keys.py        the logger of each, from `naming.py` and `dates.py`
  repeats.py     which rows another file of the logger has delivered, with `twins.py`
  turns.py       which is read next, and how much waits
  chunks.py      the next rows of one file
  ledger.py      how far each has been read, as the stage's position
poller.py      the source that reads whole files at an interval
instrument.py  the source for serial ports and TCP
rows.py        splits bytes into rows for all of them, and `cells.py` converts those of CSV
samples.py     `hw stage try` and `hw init --from`
"""
