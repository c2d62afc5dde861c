# Example web site: six replicas of nginx, each with a sidecar that writes the page. `make images` loads both images into the
# local Docker engine. With access to a registry, `nginx:stable` (which serves /usr/share/nginx/html) and `busybox` also work.
apiVersion: v1
kind: Namespace
metadata:
  name: demo
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  namespace: demo
spec:
  replicas: 6
  # A pod counts as available one second after it becomes ready.
  minReadySeconds: 1
  # During a rollout, at least five of the six replicas are available.
  strategy:
    rollingUpdate:
      maxUnavailable: 1
      maxSurge: 1
  selector:
    matchLabels:
      app: web
  template:
    metadata:
      labels:
        app: web
    spec:
      terminationGracePeriodSeconds: 5
      volumes:
      - name: site
        emptyDir: {}
      containers:
      - name: nginx
        image: barque-test/nginx:1
        ports:
        - containerPort: 80
        volumeMounts:
        - name: site
          mountPath: /var/www/html
          readOnly: true
        # nginx returns 403 until the sidecar has written the page, so readiness covers both containers.
        readinessProbe:
          httpGet:
            port: 80
          periodSeconds: 1
      - name: writer
        image: barque-test/busybox:2
        # The page is replaced atomically. The trap makes the shell exit immediately on SIGTERM.
        command:
        - sh
        - -c
        - |
          trap exit TERM
          echo "$POD $VERSION" > /site/page && busybox mv /site/page /site/index.html
          while true; do sleep 3600 & wait; done
        env:
        - name: POD
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: VERSION
          value: one
        volumeMounts:
        - name: site
          mountPath: /site
