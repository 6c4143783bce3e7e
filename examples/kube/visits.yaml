# A page that counts its visits, and a second workload that keeps the count in a volume.
apiVersion: v1
kind: ConfigMap
metadata:
  name: programs
data:
  count: |
    #!/bin/sh
    [ "$QUERY_STRING" = "$KEY" ] && echo visit >> /data/visits
    printf 'Content-Type: text/plain\n\n%s' "$(wc -l < /data/visits)"
  page: |
    #!/bin/sh
    printf 'Content-Type: text/plain\n\nVisit %s\n' "$(wget -qO- "$COUNTER")"
---
apiVersion: v1
kind: Secret
metadata:
  name: counter
stringData:
  KEY: open-sesame
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: counter
spec:
  serviceName: counter
  selector:
    matchLabels: {app: counter}
  template:
    metadata:
      labels: {app: counter}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: counter
          image: busybox:1.36
          command: [httpd, -f, -p, "8000", -h, /www]
          envFrom:
            - secretRef: {name: counter}
          readinessProbe:
            tcpSocket: {port: 8000}
          volumeMounts:
            - {name: data, mountPath: /data, subPath: counter}
            - {name: programs, mountPath: /www/cgi-bin/index.cgi, subPath: count}
      volumes:
        - name: programs
          configMap: {name: programs, defaultMode: 0755}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
---
apiVersion: v1
kind: Service
metadata:
  name: counter
spec:
  selector: {app: counter}
  ports:
    - {port: 80, targetPort: 8000}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          image: busybox:1.36
          command: [httpd, -f, -p, "8000", -h, /www]
          ports:
            - {name: http, containerPort: 8000, hostPort: 8080}
          env:
            - name: KEY
              valueFrom:
                secretKeyRef: {name: counter, key: KEY}
            - name: COUNTER
              value: http://counter/?$(KEY)
          readinessProbe:
            tcpSocket: {port: http}
          volumeMounts:
            - {name: programs, mountPath: /www/cgi-bin}
      volumes:
        - name: programs
          configMap:
            name: programs
            items:
              - {key: page, path: index.cgi, mode: 0755}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: counter
spec:
  podSelector:
    matchLabels: {app: counter}
  ingress:
    - from:
        - podSelector:
            matchLabels: {app: web}
      ports:
        - port: 8000
