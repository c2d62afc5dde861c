{{- range $app := list "web" "api" }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: {{ $app }}}
spec:
  {{- if eq $app "web" }}
  replicas: {{ $.Values.webReplicas }}
  {{- end }}
  revisionHistoryLimit: 3
  progressDeadlineSeconds: 60
  selector:
    matchLabels: {app: {{ $app }}}
  template:
    metadata:
      labels: {app: {{ $app }}}
    spec:
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels: {app: {{ $app }}}
      containers:
        - name: main
          image: {{ $.Values.image | quote }}
          command: [sh, /scripts/serve.sh]
          env:
            - name: DATABASE_TIMEOUT_SECONDS
              value: {{ ternary 35 10 $.Values.replicated | quote }}
            - name: TOKEN
              valueFrom:
                secretKeyRef: {name: {{ $.Values.secretName }}, key: token}
          readinessProbe:
            httpGet: {path: /ready, port: 8080}
            periodSeconds: 2
          resources:
            requests: {cpu: 100m, memory: 32Mi}
          volumeMounts:
            - {name: scripts, mountPath: /scripts}
      volumes:
        - name: scripts
          configMap: {name: scripts, defaultMode: 0755}
---
apiVersion: v1
kind: Service
metadata: {name: {{ $app }}}
spec:
  selector: {app: {{ $app }}}
  ports: [{port: 80, targetPort: 8080}]
{{- end }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: api}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: api}
  minReplicas: 3
  maxReplicas: 5
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: 80}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: api}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: api}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec:
  rules:
    {{- range $host, $app := dict "web" "web" "api" "api" "orders" "api" }}
    - host: {{ $host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: {name: {{ $app }}, port: {number: 80}}
    {{- end }}
