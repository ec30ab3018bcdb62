# An app split across several directories. `hw test .` runs the tests of all its units.
version: 2
app: depot
include: [model/*.yaml, processes/*.yaml]
shared: [inbox/]                          # persists across releases
env: {PYTHONPATH: "${version_dir}/lib"}
