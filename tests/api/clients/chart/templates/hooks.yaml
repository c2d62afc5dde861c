{{- range $hook, $seconds := dict "pre-install" 0 "post-install" 0 "post-upgrade" .Values.upgradeSeconds }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $.Release.Name }}-{{ $hook }}
  annotations: {helm.sh/hook: {{ $hook }}, helm.sh/hook-delete-policy: "before-hook-creation,hook-succeeded"}
spec:
  template:
    spec:
      restartPolicy: Never
      containers:
      - {name: main, image: "tools:1", command: [sh, -c, "sleep {{ $seconds }}; echo {{ $hook }}"]}
{{- end }}
