# Three nodes of `counter_service`. README.md describes the two Secrets that they need.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: counters
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: counters
rules:
  # For `discovery.pod_selector`.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  # For `kubernetes.lease`. RBAC cannot limit `create` to a name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [counters]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: counters
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: counters
subjects:
  - kind: ServiceAccount
    name: counters
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: counters
data:
  cluster.toml: |
    [cluster]
    name = "counters"
    # Further replicas join as learners.
    expected_voters = ["counters-0", "counters-1", "counters-2"]

    [discovery]
    pod_selector = "app.kubernetes.io/name=counters"

    # Optional. Without it, the voters elect the leader that runs the singletons.
    [kubernetes]
    lease = "counters"

    [node]
    listen = "0.0.0.0:7000"
    data_dir = "/var/lib/counters"

    [tls]
    ca = "/run/counters/tls/ca.pem"

    # Reachable with `kubectl exec` and `kubectl port-forward` only.
    [admin]
    listen = "127.0.0.1:7100"
    token_file = "/run/counters/admin/token"
---
# The headless Service of the StatefulSet. Nodes become ready only after they have met.
apiVersion: v1
kind: Service
metadata:
  name: counters-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: counters
  ports:
    - { name: cluster, port: 7000, targetPort: cluster }
---
# The Service for clients, which has only the ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: counters
spec:
  selector:
    app.kubernetes.io/name: counters
  ports:
    - { name: http, port: 80, targetPort: http }
---
# Three voters keep their quorum while one is evicted.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: counters
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: counters
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: counters
spec:
  replicas: 3
  serviceName: counters-nodes
  # No node is ready without a quorum, so the Pods must not wait for each other.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: counters
  template:
    metadata:
      labels:
        app.kubernetes.io/name: counters
    spec:
      serviceAccountName: counters
      # Covers the preStop delay, the running requests and the handoff of the shards.
      terminationGracePeriodSeconds: 90
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: counters
      containers:
        - name: counters
          image: counter-service:0.1.0
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            - { name: COUNTER_CONFIG, value: /etc/counters/cluster.toml }
            - { name: GREENROOM__NODE__NAME, value: "$(POD_NAME)" }
            # With IPv6, use "[$(POD_IP)]:7000", and "[::]" instead of "0.0.0.0" to listen.
            - { name: GREENROOM__NODE__ADVERTISE, value: "$(POD_IP):7000" }
            - { name: GREENROOM__TLS__CERTIFICATE, value: "/run/counters/tls/$(POD_NAME).pem" }
            - { name: GREENROOM__TLS__KEY, value: "/run/counters/tls/$(POD_NAME).key" }
          ports:
            - { name: cluster, containerPort: 7000 }
            - { name: http, containerPort: 8080 }
          # The HTTP server starts after the journal files have been checked.
          startupProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
          # Keeps serving until the Service has stopped sending requests to the Pod.
          lifecycle:
            preStop:
              sleep: { seconds: 5 }
          # No CPU limit: throttling delays heartbeats and causes elections.
          resources:
            requests: { cpu: 250m, memory: 256Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          # No `subPath`, which would keep renewed certificates from reaching the node.
          volumeMounts:
            - { name: data, mountPath: /var/lib/counters }
            - { name: config, mountPath: /etc/counters, readOnly: true }
            - { name: tls, mountPath: /run/counters/tls, readOnly: true }
            - { name: admin, mountPath: /run/counters/admin, readOnly: true }
      volumes:
        - name: config
          configMap: { name: counters }
        - name: tls
          secret: { secretName: counters-tls }
        - name: admin
          secret: { secretName: counters-admin }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
