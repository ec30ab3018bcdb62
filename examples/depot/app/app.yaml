# An app split across several directories. `hw test .` runs the tests of all its units.
app: depot
include: [model/*.yaml, processes/*.yaml]
shared: [inbox/]                          # persists across releases
env: {PYTHONPATH: "${version_dir}/lib"}
