apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: worker
spec:
  scaleTargetRef: {name: worker}
  # The workers serve the backlog, so the minimum must be at least 1.
  minReplicaCount: 2
  maxReplicaCount: 20
  triggers:
    - type: metrics-api
      # The value is the number of workers that the backlog needs, so each replica covers 1.
      metricType: AverageValue
      metadata:
        url: https://worker.dml.svc:7300/v1/backlog
        valueLocation: workers_needed
        targetValue: "1"
        authMode: bearer
      authenticationRef: {name: worker}
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        scaleDown:
          stabilizationWindowSeconds: 300
          policies: [{type: Percent, value: 10, periodSeconds: 30}]
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: worker
spec:
  secretTargetRef: [{parameter: token, name: autoscaler, key: token}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: keda
spec:
  podSelector:
    matchLabels: {app: worker}
  policyTypes: [Ingress]
  ingress:
    - from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: keda}}}]
      ports: [{port: 7300}]
