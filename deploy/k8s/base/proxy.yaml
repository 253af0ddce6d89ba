# The addresses that RDS Proxy's endpoints get. The proxies run in the pod of the AWS API.
apiVersion: v1
kind: Service
metadata:
  name: boreal-proxy-1
  labels: {app.kubernetes.io/component: aws}
spec:
  selector: {app.kubernetes.io/name: boreal, app.kubernetes.io/component: aws}
  ports:
    - {name: postgres, port: 5432, targetPort: 5471}
    - {name: mysql, port: 3306, targetPort: 5471}
---
apiVersion: v1
kind: Service
metadata:
  name: boreal-proxy-2
  labels: {app.kubernetes.io/component: aws}
spec:
  selector: {app.kubernetes.io/name: boreal, app.kubernetes.io/component: aws}
  ports:
    - {name: postgres, port: 5432, targetPort: 5472}
    - {name: mysql, port: 3306, targetPort: 5472}
---
apiVersion: v1
kind: Service
metadata:
  name: boreal-proxy-3
  labels: {app.kubernetes.io/component: aws}
spec:
  selector: {app.kubernetes.io/name: boreal, app.kubernetes.io/component: aws}
  ports:
    - {name: postgres, port: 5432, targetPort: 5473}
    - {name: mysql, port: 3306, targetPort: 5473}
---
apiVersion: v1
kind: Service
metadata:
  name: boreal-proxy-4
  labels: {app.kubernetes.io/component: aws}
spec:
  selector: {app.kubernetes.io/name: boreal, app.kubernetes.io/component: aws}
  ports:
    - {name: postgres, port: 5432, targetPort: 5474}
    - {name: mysql, port: 3306, targetPort: 5474}
