apiVersion: v1
kind: Service
metadata:
  name: worker
spec:
  selector: {app: worker}
  ports: [{name: https, port: 7300}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
spec:
  # The autoscaler sets the replica count.
  selector:
    matchLabels: {app: worker}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  template:
    metadata:
      labels: {app: worker}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "7300", prometheus.io/scheme: https}
    spec:
      terminationGracePeriodSeconds: 330
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: worker
          image: dml-worker
          envFrom: [{configMapRef: {name: settings}}]
          env:
            # If pods have IPv6 addresses, use "[::]:7300".
            - {name: DML_LISTEN, value: "0.0.0.0:7300"}
            # A worker that is removed or updated first finishes its running work.
            - {name: DML_DRAIN_TIMEOUT, value: 5m}
          ports: [{name: https, containerPort: 7300}]
          livenessProbe: {httpGet: {path: /healthz, port: https, scheme: HTTPS}, periodSeconds: 5, failureThreshold: 6}
          # Unlike /readyz, this keeps deployments reachable while the db nodes are down.
          readinessProbe: {httpGet: {path: /v2/health/ready, port: https, scheme: HTTPS}, periodSeconds: 2}
          # Delay shutdown until the service stops routing requests to this pod.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          # A worker derives its slots and its memory budget from the limits. Without them, it takes the whole machine.
          resources: {requests: {cpu: "1", memory: 2Gi}, limits: {cpu: "2", memory: 2Gi}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: spool, mountPath: /var/lib/dml}
            - {name: key, mountPath: /run/secrets/dml, readOnly: true}
      volumes:
        # Temporary storage for dataset uploads in progress. With a sizeLimit or an ephemeral-storage limit, also set DML_SPOOL_LIMIT.
        - {name: spool, emptyDir: {}}
        - {name: key, secret: {secretName: cluster, defaultMode: 0440}}
---
# Scales by CPU use, which needs no token. The overlays in ../autoscale replace it, and scale by the backlog.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: worker
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: worker}
  minReplicas: 2
  maxReplicas: 20
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: 80}
  behavior:
    scaleDown: {stabilizationWindowSeconds: 300}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: worker
spec:
  minAvailable: 1
  selector:
    matchLabels: {app: worker}
