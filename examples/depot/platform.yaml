# The depot's platform. Deploy its app by running `hw deploy app` in this directory.
platform: depot
