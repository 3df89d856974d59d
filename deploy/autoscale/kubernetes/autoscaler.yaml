apiVersion: v1
kind: ServiceAccount
metadata:
  name: autoscaler
---
# The autoscaler may change the number of workers, and nothing else.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: autoscaler
rules:
  - {apiGroups: [apps], resources: [deployments/scale], resourceNames: [worker], verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: autoscaler
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: autoscaler}
subjects: [{kind: ServiceAccount, name: autoscaler}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: autoscaler
spec:
  # Two autoscalers would each remove workers at their own pace.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: autoscaler}
  template:
    metadata:
      labels: {app: autoscaler}
    spec:
      serviceAccountName: autoscaler
      securityContext: {runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: autoscaler
          image: dml
          args: [autoscale, kubernetes, worker, --min, "2", --max, "20"]
          env:
            - {name: DML_CLUSTER, value: "https://worker:7300"}
            - {name: DML_CA, value: /run/secrets/dml/ca.pem}
            - {name: DML_TOKEN, valueFrom: {secretKeyRef: {name: autoscaler, key: token}}}
          resources: {requests: {cpu: 10m, memory: 32Mi}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts: [{name: ca, mountPath: /run/secrets/dml, readOnly: true}]
      volumes:
        - {name: ca, secret: {secretName: autoscaler, items: [{key: ca.pem, path: ca.pem}]}}
