apiVersion: v1
kind: Pod
metadata:
  name: {{ .Release.Name }}-greets
  annotations: {helm.sh/hook: test, helm.sh/hook-delete-policy: before-hook-creation}
spec:
  restartPolicy: Never
  containers:
  - {name: main, image: "tools:1", command: [echo, "ahoy"]}
