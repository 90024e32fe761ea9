# Identical nodes on PostgreSQL, without volumes. README.md has the commands.
apiVersion: v1
kind: Service
metadata:
  name: @LABEL@
spec:
  selector:
    app.kubernetes.io/name: @LABEL@
  ports:
    - { name: http, port: 80, targetPort: http }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: @LABEL@
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: @LABEL@
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: @LABEL@
spec:
  # Any number works. There is no quorum.
  replicas: 3
  strategy:
    rollingUpdate: { maxUnavailable: 0 }
  selector:
    matchLabels:
      app.kubernetes.io/name: @LABEL@
  template:
    metadata:
      labels:
        app.kubernetes.io/name: @LABEL@
    spec:
      automountServiceAccountToken: false
      # Covers the preStop delay, the running requests and the handoff of the shards.
      terminationGracePeriodSeconds: 90
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: service
          image: @LABEL@:0.1.0
          env:
            - name: GREENROOM__POSTGRES__URL
              valueFrom: { secretKeyRef: { name: @LABEL@-postgres, key: url } }
            # Optional. A network policy or a service mesh needs to know the port between the nodes.
            - { name: GREENROOM__NODE__LISTEN, value: "0.0.0.0:7000" }
            # These accept IPv4 too.
            - { name: SERVICE_HTTP, value: "[::]:8080" }
            - { name: SERVICE_MONITOR, value: "[::]:9080" }
          ports:
            - { name: cluster, containerPort: 7000 }
            - { name: http, containerPort: 8080 }
            - { name: monitor, containerPort: 9080 }
          startupProbe:
            httpGet: { path: /healthz, port: monitor }
            periodSeconds: 1
            failureThreshold: 90
          livenessProbe:
            httpGet: { path: /healthz, port: monitor }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: monitor }
            periodSeconds: 2
            timeoutSeconds: 2
          # Keeps serving until the Service has stopped sending requests to the Pod.
          lifecycle:
            preStop:
              sleep: { seconds: 5 }
          resources:
            requests: { cpu: 250m, memory: 256Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
