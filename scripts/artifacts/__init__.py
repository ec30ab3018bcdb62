"""Builds the release artifacts. Called by `make dist`.

    interpreter.py   a relocatable CPython from the packages in python.json
    libraries.py     Headworks, its dependencies, and the wheels of its extras
    bundle.py        the self-extracting file, which begins with header.sh
    deb.py           the Debian package around a bundle, with the scripts in debian/

`headworks/operations/self_update/bundle_installer.py` installs a bundle.
"""
