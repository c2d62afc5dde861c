apiVersion: v1
kind: ConfigMap
metadata: {name: scripts}
data:
{{ (.Files.Glob "files/*").AsConfig | indent 2 }}
---
apiVersion: v1
kind: Secret
metadata: {name: orders}
stringData: {token: open-sesame}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: shop}
spec:
  hard: {pods: "20", requests.cpu: "4", requests.memory: 2Gi}
