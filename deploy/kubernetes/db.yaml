apiVersion: v1
kind: Service
metadata:
  name: db
spec:
  clusterIP: None
  # Make nodes discoverable before they are ready, so that none has to wait for another.
  publishNotReadyAddresses: true
  selector: {app: db}
  ports: [{name: https, port: 7301}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: db
spec:
  serviceName: db
  replicas: 3
  # Db nodes can start concurrently, in any order.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: db}
  template:
    metadata:
      labels: {app: db}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "7301", prometheus.io/scheme: https}
    spec:
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      # Prefer one db node per machine, so that replicas are on separate disks.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {matchLabels: {app: db}}
      containers:
        - name: db
          image: dml-db
          envFrom: [{configMapRef: {name: settings}}]
          env:
            # If pods have IPv6 addresses, use "[::]:7301".
            - {name: DML_LISTEN, value: "0.0.0.0:7301"}
          ports: [{name: https, containerPort: 7301}]
          startupProbe: {httpGet: {path: /healthz, port: https, scheme: HTTPS}, periodSeconds: 1, failureThreshold: 120}
          livenessProbe: {httpGet: {path: /healthz, port: https, scheme: HTTPS}, periodSeconds: 5, failureThreshold: 6}
          # Fails while any data lacks a replica, which holds both rolling updates and evictions.
          readinessProbe: {httpGet: {path: /replicatedz, port: https, scheme: HTTPS}, periodSeconds: 5, timeoutSeconds: 5}
          # Covers the peak with a ledger near its default quota. Raise it along with --ledger-quota.
          resources: {requests: {cpu: 100m, memory: 384Mi}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /var/lib/dml}
            - {name: key, mountPath: /run/secrets/dml, readOnly: true}
      volumes:
        - {name: key, secret: {secretName: cluster, defaultMode: 0440}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
---
# Drain one db node at a time. The ledger needs a majority of them.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: db
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: db}
