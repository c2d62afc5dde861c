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
          {{- if .Values.replicated }}
          # In an emulated machine each probe takes seconds, so they end once the database has started.
          startupProbe:
            exec:
              command: [pg_isready, -h, 127.0.0.1, -U, postgres]
            periodSeconds: 15
            timeoutSeconds: 15
            failureThreshold: 40
          {{- else }}
          readinessProbe:
            exec:
              command: [pg_isready, -h, 127.0.0.1, -U, postgres]
            periodSeconds: 5
            timeoutSeconds: 5
          {{- end }}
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
        {{- if not .Values.replicated }}
        # A compressed year has a night every two minutes. An emulated machine would need half of that for its backup.
        annotations: {backup.barque/schedule: "*/2 * * * *"}
        {{- end }}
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
