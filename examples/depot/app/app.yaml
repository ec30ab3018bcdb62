# An app whose parts have folders of their own. `hw test .` runs the tests of all its units.
version: 1
app: depot
include: [model/*.yaml, processes/*.yaml]
shared: [inbox/]                          # the same folder for all releases
env: {PYTHONPATH: "${version_dir}/lib"}
