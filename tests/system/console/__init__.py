"""Browser tests of the console. This is a package so that `conftest.py` shares its browser only among them."""
