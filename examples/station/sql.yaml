# An overlay for Grafana and other PostgreSQL clients: `hw up . -f sql.yaml`. grafana/ has a dashboard.

sql: {listen: "127.0.0.1:5433"}
