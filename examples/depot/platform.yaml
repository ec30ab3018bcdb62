# The depot's platform. Deploy its app by running `hw deploy app` in this directory.
version: 2
platform: depot
