# Three nodes of the service from `greenroom new shop`.
# README.md describes the two Secrets that they need.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shop
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: shop
rules:
  # For `discovery.pod_selector`.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  # For `kubernetes.lease`, and the Lease of each singleton.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create, get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: shop
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: shop
subjects:
  - kind: ServiceAccount
    name: shop
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: shop
data:
  cluster.toml: |
    [cluster]
    name = "shop"
    # Further replicas join as learners.
    expected_voters = ["shop-0", "shop-1", "shop-2"]

    [discovery]
    pod_selector = "app.kubernetes.io/name=shop"

    # Optional. Without it, the voters elect the leader that runs the singletons.
    [kubernetes]
    lease = "shop"

    [node]
    listen = "0.0.0.0:7000"
    data_dir = "/var/lib/shop"

    # Reachable with `kubectl exec` and `kubectl port-forward` only.
    [admin]
    listen = "127.0.0.1:7100"
    token_file = "/run/shop/admin/token"
---
# The headless Service of the StatefulSet. Nodes become ready only after they have met.
apiVersion: v1
kind: Service
metadata:
  name: shop-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: shop
  ports:
    - { name: cluster, port: 7000, targetPort: cluster }
---
# The Service for clients, which has only the ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: shop
spec:
  selector:
    app.kubernetes.io/name: shop
  ports:
    - { name: http, port: 80, targetPort: http }
---
# Three voters keep their quorum while one is evicted.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shop
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: shop
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shop
spec:
  replicas: 3
  serviceName: shop-nodes
  # No node is ready without a quorum, so the Pods must not wait for each other.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: shop
  template:
    metadata:
      labels:
        app.kubernetes.io/name: shop
    spec:
      serviceAccountName: shop
      # Covers the preStop delay, the running requests and the handoff of the shards.
      terminationGracePeriodSeconds: 90
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # Otherwise each start gives the group access to all data files.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: shop
      containers:
        - name: shop
          image: shop:0.1.0
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            - { name: SERVICE_CONFIG, value: /etc/shop/cluster.toml }
            - { name: GREENROOM__NODE__NAME, value: "$(POD_NAME)" }
            # With IPv6, use "[$(POD_IP)]:7000", and "[::]" instead of "0.0.0.0" to listen.
            - { name: GREENROOM__NODE__ADVERTISE, value: "$(POD_IP):7000" }
            - name: GREENROOM__CLUSTER__SECRET
              valueFrom: { secretKeyRef: { name: shop-nodes, key: secret } }
          ports:
            - { name: cluster, containerPort: 7000 }
            - { name: http, containerPort: 8080 }
            - { name: monitor, containerPort: 9080 }
          # The probes are answered after the journal files have been checked.
          startupProbe:
            httpGet: { path: /healthz, port: monitor }
            periodSeconds: 2
            failureThreshold: 150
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
          # No CPU limit: throttling delays heartbeats and causes elections.
          resources:
            requests: { cpu: 250m, memory: 256Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/shop }
            - { name: config, mountPath: /etc/shop, readOnly: true }
            - { name: admin, mountPath: /run/shop/admin, readOnly: true }
      volumes:
        - name: config
          configMap: { name: shop }
        - name: admin
          secret: { secretName: shop-admin, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
