apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector:
    matchLabels: {app: db}
  template:
    metadata:
      labels: {app: db}
    spec:
      tolerations: [{key: database, operator: Exists}]
      containers:
        - name: postgres
          image: {{ .Values.databaseImage }}
          command:
            - sh
            - -c
            - |
              [ -s /data/shop/PG_VERSION ] || initdb --pgdata /data/shop --auth trust --no-locale
              exec postgres -D /data/shop -c jit=off -c unix_socket_directories=/tmp -c max_wal_size=64MB -c min_wal_size=32MB
          readinessProbe:
            exec:
              command: [pg_isready, -h, 127.0.0.1, -U, postgres]
            # In an emulated machine, each probe takes a second of its only processor.
            periodSeconds: {{ ternary 15 5 .Values.replicated }}
            timeoutSeconds: {{ ternary 15 5 .Values.replicated }}
          resources:
            requests: {cpu: 200m, memory: 256Mi}
          volumeMounts:
            - {name: data, mountPath: /data}
        - name: store
          image: {{ .Values.databaseImage }}
          command:
            - sh
            - -c
            - |
              busybox mkdir -p /tmp/www/cgi-bin
              busybox cp /scripts/store.sh /tmp/www/cgi-bin/store
              trap exit TERM
              busybox httpd -f -p 8080 -h /tmp/www &
              wait
          env:
            - name: TOKEN
              valueFrom:
                secretKeyRef: {name: orders, key: token}
          resources:
            requests: {cpu: 100m, memory: 32Mi}
          volumeMounts:
            - {name: scripts, mountPath: /scripts}
      volumes:
        - name: scripts
          configMap: {name: scripts, defaultMode: 0755}
  volumeClaimTemplates:
    - metadata:
        name: data
        # A compressed year has a night every two minutes. In an emulated machine, a backup alone takes almost one.
        annotations: {backup.barque/schedule: "*/{{ ternary 10 2 .Values.replicated }} * * * *"}
      spec:
        accessModes: [ReadWriteOnce]
        {{- if .Values.replicated }}
        storageClassName: replicated
        {{- end }}
        resources:
          requests: {storage: 256Mi}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  selector: {app: db}
  ports: [{port: 8080}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report}
spec:
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      activeDeadlineSeconds: 50
      template:
        metadata:
          labels: {app: report}
        spec:
          restartPolicy: Never
          containers:
            - name: main
              image: {{ .Values.image | quote }}
              command: [wget, -T, "5", -qO-, "http://api/"]
              resources:
                requests: {cpu: 10m, memory: 16Mi}
