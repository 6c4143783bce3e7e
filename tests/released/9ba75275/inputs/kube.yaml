apiVersion: v1
kind: Secret
metadata: {name: wiki}
stringData: {PASSWORD: of-the-wiki}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: wiki}
data: {TITLE: Handbook}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: wiki}
spec:
  selector:
    matchLabels: {app: wiki}
  template:
    metadata:
      labels: {app: wiki}
    spec:
      containers:
        - name: wiki
          image: wiki:1
          envFrom:
            - secretRef: {name: wiki}
            - configMapRef: {name: wiki}
          volumeMounts:
            - {name: pages, mountPath: /pages, subPath: current}
      volumes:
        - name: pages
          emptyDir: {}
---
apiVersion: v1
kind: Service
metadata: {name: wiki}
spec:
  selector: {app: wiki}
  ports:
    - {port: 80, targetPort: 8000}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: wiki}
spec:
  podSelector:
    matchLabels: {app: wiki}
