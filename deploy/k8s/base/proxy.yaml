# The addresses that RDS Proxy's endpoints get. The proxies run in the pod of the AWS API.
apiVersion: v1
kind: Service
metadata:
  name: boreal-proxy-1
  labels: {app.kubernetes.io/component: aws}
spec:
  selector: {app.kubernetes.io/name: boreal, app.kubernetes.io/component: aws}
  ports:
    - {name: postgres, port: 5432, targetPort: proxy-1}
    - {name: mysql, port: 3306, targetPort: proxy-1}
---
apiVersion: v1
kind: Service
metadata:
  name: boreal-proxy-2
  labels: {app.kubernetes.io/component: aws}
spec:
  selector: {app.kubernetes.io/name: boreal, app.kubernetes.io/component: aws}
  ports:
    - {name: postgres, port: 5432, targetPort: proxy-2}
    - {name: mysql, port: 3306, targetPort: proxy-2}
---
apiVersion: v1
kind: Service
metadata:
  name: boreal-proxy-3
  labels: {app.kubernetes.io/component: aws}
spec:
  selector: {app.kubernetes.io/name: boreal, app.kubernetes.io/component: aws}
  ports:
    - {name: postgres, port: 5432, targetPort: proxy-3}
    - {name: mysql, port: 3306, targetPort: proxy-3}
---
apiVersion: v1
kind: Service
metadata:
  name: boreal-proxy-4
  labels: {app.kubernetes.io/component: aws}
spec:
  selector: {app.kubernetes.io/name: boreal, app.kubernetes.io/component: aws}
  ports:
    - {name: postgres, port: 5432, targetPort: proxy-4}
    - {name: mysql, port: 3306, targetPort: proxy-4}
