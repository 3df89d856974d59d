# The cluster of ../../kubernetes, with a KEDA ScaledObject in place of its HorizontalPodAutoscaler.
#
# KEDA's operator must trust the cluster: mount deploy/secrets/ca.pem in its directory /custom/ca. Once the cluster runs,
# store a token (`dml token add autoscaler --scope read`), and apply this directory:
#
#   kubectl -n dml create secret generic autoscaler --from-literal=token=TOKEN
#   kubectl -n dml delete hpa worker
#   kubectl apply -k deploy/autoscale/keda
namespace: dml
resources: [../../kubernetes, keda.yaml]
patches:
  - patch: |
      {$patch: delete, apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: worker}}
  # KEDA checks the certificate against the name in its URL.
  - target: {kind: Deployment, name: worker}
    patch: |
      - {op: add, path: /spec/template/spec/containers/0/env/-, value: {name: DML_TLS_NAME, value: worker.dml.svc}}
