platform: webstack
services:
  db: {use: postgresql}
  cache: {use: redis}
