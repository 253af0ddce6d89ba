# Boreal's CloudWatch, for dashboards that were made for Aurora. Grafana expands the variables from
# its environment; docker-compose.yml sets them.
apiVersion: 1
datasources:
  - name: CloudWatch
    uid: boreal-cloudwatch
    type: cloudwatch
    access: proxy
    jsonData:
      authType: keys
      endpoint: ${BOREAL_AWS_URL}
      defaultRegion: ${BOREAL_REGION}
      customMetricsNamespaces: Boreal/Usage,Boreal/PerformanceInsights
    secureJsonData:
      accessKey: ${BOREAL_ACCESS_KEY_ID}
      secretKey: ${BOREAL_SECRET_ACCESS_KEY}
