# Copy this to Grafana's provisioning/datasources/, and set HEADWORKS_TOKEN in Grafana's environment.
apiVersion: 1
datasources:
  - name: Headworks
    uid: headworks
    type: grafana-postgresql-datasource
    url: 127.0.0.1:5433
    user: grafana
    secureJsonData: {password: $HEADWORKS_TOKEN}
    jsonData: {database: headworks, sslmode: disable, postgresVersion: 1500, maxOpenConns: 10, timeInterval: 1s}
