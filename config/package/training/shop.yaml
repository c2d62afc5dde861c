# An application that train.sh deploys and updates. It replaces the words in capitals.
apiVersion: v1
kind: ConfigMap
metadata:
  name: shop-NUMBER
data:
  release: "RELEASE"
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop-NUMBER
spec:
  replicas: 16
  selector:
    matchLabels: {app: shop-NUMBER}
  template:
    metadata:
      labels: {app: shop-NUMBER, tier: web}
    spec:
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: shop-NUMBER}
      containers:
        - name: shop
          image: shop:RELEASE
          ports:
            - {name: web, containerPort: 3000}
          envFrom:
            - configMapRef: {name: shop-NUMBER}
            - secretRef: {name: database}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 128Mi}
          readinessProbe:
            httpGet: {path: /ready, port: web}
            periodSeconds: 1
        - name: metrics
          image: metrics:1
---
apiVersion: v1
kind: Service
metadata:
  name: shop-NUMBER
spec:
  selector: {app: shop-NUMBER}
  ports:
    - {port: 80, targetPort: web}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shop-NUMBER
spec:
  maxUnavailable: 25%
  selector:
    matchLabels: {app: shop-NUMBER}
