# The cluster of ../../kubernetes, with `dml autoscale` in place of its HorizontalPodAutoscaler. Once the cluster runs,
# store a token (`dml token add autoscaler --scope read`) and the CA certificate, and apply this directory:
#
#   kubectl -n dml create secret generic autoscaler --from-literal=token=TOKEN --from-file=deploy/secrets/ca.pem
#   kubectl -n dml delete hpa worker
#   kubectl apply -k deploy/autoscale/kubernetes
namespace: dml
resources: [../../kubernetes, autoscaler.yaml]
patches:
  - patch: |
      {$patch: delete, apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: worker}}
