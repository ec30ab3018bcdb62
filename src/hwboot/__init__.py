"""hwboot: the process that owns every other process of a node and stays until shutdown.

It is started as a folder (`python -I -S -X utf8 …/hwboot <home>`), from its own copy of this code, with the standard
library alone: a broken installation of Headworks cannot stop it. Read `__main__` first.
"""

VERSION = "0.1.1"
