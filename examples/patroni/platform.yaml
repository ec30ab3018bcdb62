# Needs a cluster of the nodes a, b and c, and `hw store host a b c`.
services:
  db: {use: postgresql, nodes: [a, b, c]}
  client:
    description: Stands in for your application, which finds the primary through DATABASE_URL
    command: [sleep, infinity]
    bind: [db]
