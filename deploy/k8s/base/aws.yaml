# The AWS API: RDS and its monitoring services. Logins of IAM users, RDS proxies and `aws_s3` depend
# on it.
apiVersion: v1
kind: Service
metadata:
  name: boreal-aws
  labels:
    app.kubernetes.io/component: aws
spec:
  selector:
    app.kubernetes.io/name: boreal
    app.kubernetes.io/component: aws
  ports:
    - name: https
      port: 7300
      targetPort: https
---
# Monitoring data, IAM, parameter groups and secrets. After a rotation, the only copy
# of the master user's password.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: aws
  labels:
    app.kubernetes.io/component: aws
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 1Gi
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: aws
  labels:
    app.kubernetes.io/component: aws
spec:
  replicas: 1
  # Never two: they would keep different secrets.
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/name: boreal
      app.kubernetes.io/component: aws
  template:
    metadata:
      labels:
        app.kubernetes.io/component: aws
    spec:
      terminationGracePeriodSeconds: 15
      containers:
        - name: aws
          image: boreal:dev
          args:
            - aws_api
            - --data-dir=/var/lib/boreal/data
            - --control=control:7000
            - --host=0.0.0.0
            - --port=7300
            - --metrics-port=9101
            - --writer=boreal-writer.$(BOREAL_NAMESPACE).svc:5432
            - --readers=boreal-reader.$(BOREAL_NAMESPACE).svc
            - --public-url=https://boreal-aws.$(BOREAL_NAMESPACE).svc:7300
            - --endpoint=boreal-writer:5432
            - --proxy-ports=5471-5474
            - >-
              --proxy-hosts=boreal-proxy-1.$(BOREAL_NAMESPACE).svc
              boreal-proxy-2.$(BOREAL_NAMESPACE).svc
              boreal-proxy-3.$(BOREAL_NAMESPACE).svc
              boreal-proxy-4.$(BOREAL_NAMESPACE).svc
            - --password-file=/etc/boreal/master-password
            - --access-keys=/etc/boreal/access-keys.json
          env:
            # These three are for `kubectl exec deploy/aws -- boreal`.
            - {name: BOREAL_CONTROL, value: "control:7000"}
            - {name: BOREAL_ACCESS_KEYS, value: /etc/boreal/access-keys.json}
            - {name: AWS_ENDPOINT_URL, value: "https://localhost:7300"}
            - name: BOREAL_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
          ports:
            - name: https
              containerPort: 7300
            - name: metrics
              containerPort: 9101
            - {name: proxy-1, containerPort: 5471}
            - {name: proxy-2, containerPort: 5472}
            - {name: proxy-3, containerPort: 5473}
            - {name: proxy-4, containerPort: 5474}
          readinessProbe:
            httpGet: {path: /ready, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 10
          livenessProbe:
            httpGet: {path: /alive, port: metrics}
            periodSeconds: 60
            timeoutSeconds: 15
            failureThreshold: 5
          resources:
            requests:
              cpu: 50m
              memory: 128Mi
            limits:
              # Half of it is for `boreal` and the clients that it starts.
              memory: 1Gi
          volumeMounts:
            - name: data
              mountPath: /var/lib/boreal/data
            - name: master-password
              mountPath: /etc/boreal/master-password
              subPath: master-password
              readOnly: true
            - name: access-keys
              mountPath: /etc/boreal/access-keys.json
              subPath: access-keys.json
              readOnly: true
      volumes:
        - name: data
          persistentVolumeClaim:
            claimName: aws
        - name: master-password
          secret:
            secretName: boreal-master-password
            defaultMode: 0440
        - name: access-keys
          secret:
            secretName: boreal-access-keys
            defaultMode: 0440
        - name: tls
          secret:
            secretName: boreal-tls-aws
            defaultMode: 0440
