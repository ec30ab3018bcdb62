# The platform of the depot. Its only app is deployed: `hw deploy app`, in this folder.
version: 1
platform: depot
