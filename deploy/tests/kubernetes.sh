#!/usr/bin/env bash
# Tests kubernetes/ and autoscale/kubernetes/ with running pods. Needs root, Docker, a C compiler, containerd, curl, dnsmasq,
# iproute2, iptables, jq, openssl and the CNI plugins, and in PATH etcd, kubectl and the servers of Kubernetes.
#
# If KEDA_CRDS names a directory with KEDA's custom resource definitions, it also applies autoscale/keda/.
source "$(dirname "$0")/orchestrator.sh"
source deploy/tests/kubernetes_node.sh

diagnose() {
    tail -n 5 "$kube"/*.log
    kubectl get pods -o wide
    kubectl get events --sort-by .lastTimestamp | tail -n 20
    kubectl logs --prefix --tail 10 -l app
}

# Applies a kustomization with local images, workers that fit on a small machine, and any further patches.
apply() {
    mkdir -p "$work/overlay"
    cp -r deploy/kubernetes deploy/autoscale "$work/overlay"
    cat >"$work/overlay/kustomization.yaml" <<YAML
resources: [$1]
patches:
  - target: {kind: Deployment|StatefulSet}
    patch: '- {op: add, path: /spec/template/spec/containers/0/imagePullPolicy, value: Never}'
  - target: {kind: Deployment, name: worker}
    patch: '- {op: replace, path: /spec/template/spec/containers/0/resources, value: {requests: {cpu: 10m}, limits: {cpu: 500m, memory: 512Mi}}}'
${2:-}
YAML
    kubectl apply -k "$work/overlay" >/dev/null
}

create_volumes() {
    local n
    for n in 0 1 2; do
        install -d -m 777 "$work/volume$n" "$work/volume$n/empty"
        kubectl create -f - >/dev/null <<YAML
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: volume$n},
 spec: {capacity: {storage: 20Gi}, accessModes: [ReadWriteOnce], hostPath: {path: $work/volume$n}}}
YAML
    done
}

count_workers() { kubectl get pods -l app=worker -o name | wc -l; }
roll_out() { kubectl rollout status --timeout 10m "$1" >/dev/null; }

replace_volumes() {
    kubectl patch statefulset db --type json \
        -p '[{"op": "add", "path": "/spec/template/spec/containers/0/volumeMounts/0/subPath", "value": "empty"}]' >/dev/null
    roll_out statefulset/db
}

evict() {
    echo "{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\", \"metadata\": {\"name\": \"$1\"}}" |
        kubectl create --raw "/api/v1/namespaces/dml/pods/$1/eviction" -f -
}

# Expects `dml autoscale` on this machine to fail with a message: refused MESSAGE ARGUMENT...
refused() {
    local output
    if output=$(dml autoscale kubernetes --max 5 --server "https://$node_ip:6443" "${@:2}" 2>&1); then fail "not refused: $*"; fi
    [[ $output = *"$1"* ]] || fail "expected '$1': $output"
}

step "a cluster of one node"
start_control_plane
start_node

step "the manifests"
create_volumes
kubectl create namespace dml --save-config >/dev/null
kubectl create secret generic cluster "--from-file=$secrets/cluster.pem" >/dev/null
apply kubernetes
start_dns
address=$(kubectl get service worker -o 'jsonpath={.spec.clusterIP}'):7300
roll_out statefulset/db
roll_out deployment/worker
eventually 120 active db 3
eventually 120 active worker 2
train_and_predict first
check_worker_sizes

step "the disruption budget allows one eviction at a time"
eventually 120 evict db-0
if evict db-1 &>/dev/null; then fail "two db nodes were evicted at once"; fi
eventually 300 evict db-1
eventually 300 kubectl wait --for 'jsonpath={.status.currentHealthy}=3' poddisruptionbudget/db

step "a rolling update that gives every db node an empty volume loses nothing"
check_replacement replace_volumes

step "the autoscaler"
kubectl create secret generic autoscaler "--from-file=$secrets/ca.pem" \
    "--from-literal=token=$(dml token add autoscaler --scope read 2>/dev/null)" >/dev/null
kubectl delete hpa worker >/dev/null
arguments=$(printf '"%s", ' autoscale kubernetes worker "${scaling[@]}")
apply autoscale/kubernetes "
  - target: {kind: Deployment, name: autoscaler}
    patch: '- {op: replace, path: /spec/template/spec/containers/0/args, value: [$arguments]}'"
[[ -z $(kubectl get hpa -o name) ]] || fail "two autoscalers manage the workers"
check_autoscaling count_workers
kubectl logs deployment/autoscaler

step "its service account can scale nothing else"
kubectl create token autoscaler >"$work/token"
refused "grant get and patch" autoscaler --server-ca "$kube/apiserver.crt" --server-token-file "$work/token"
refused "certificate" worker --server-ca "$secrets/ca.pem" --server-token-file "$work/token"

if [[ -n ${KEDA_CRDS:-} ]]; then
    step "KEDA's objects are valid, and their request gets a number"
    kubectl create -f "$KEDA_CRDS" >/dev/null
    eventually 60 kubectl get scaledobjects,triggerauthentications
    apply autoscale/keda
    roll_out deployment/worker
    trigger() { kubectl get scaledobject worker -o "jsonpath={.spec.triggers[0].metadata.$1}"; }
    bearer=$(kubectl get secret autoscaler -o 'jsonpath={.data.token}' | base64 -d)
    curl -sSf --cacert "$secrets/ca.pem" --oauth2-bearer "$bearer" --connect-to "::$address" "$(trigger url)" |
        jq -e ".$(trigger valueLocation) | numbers" >/dev/null
fi
step "Kubernetes passed"
