# The global endpoint of `main`. The control plane copies it for further clusters.
apiVersion: v1
kind: Service
metadata:
  name: boreal-global
  labels:
    app.kubernetes.io/name: boreal
    app.kubernetes.io/component: endpoints
spec:
  selector:
    app.kubernetes.io/name: boreal
    app.kubernetes.io/component: endpoints
  ports:
    - name: postgres
      port: 5432
      targetPort: global
---
# The replication port. An overlay makes it reachable for other regions, as a LoadBalancer or a
# NodePort. TLS must pass through: the replicator checks the caller's certificate.
apiVersion: v1
kind: Service
metadata:
  name: boreal-replication
  labels:
    app.kubernetes.io/name: boreal
    app.kubernetes.io/component: replicator
spec:
  selector:
    app.kubernetes.io/name: boreal
    app.kubernetes.io/component: replicator
  ports:
    - name: replication
      port: 7500
      targetPort: replication
