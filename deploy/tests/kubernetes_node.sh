# Sourced by kubernetes.sh: a Kubernetes cluster of one node, from plain programs and without pulling an image.

node_ip=10.213.79.1
kube=$work/kubernetes
export KUBECONFIG=$kube/config

# Runs a program in the background, with its output in a file of the same name.
daemon() { "$@" &>"$kube/$1.log" & }

start_control_plane() {
    mkdir -p "$kube/lib" "$kube/log"
    # The kubelet and containerd write to fixed paths there.
    mount --bind "$kube/lib" /var/lib
    mount --bind "$kube/log" /var/log
    ip link add node up type bridge
    ip address add $node_ip/24 dev node
    ip route add default dev node
    local token
    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" >"$kube/tokens"
    openssl genrsa -out "$kube/accounts.key" 2048
    cat >"$KUBECONFIG" <<YAML
{kind: Config, apiVersion: v1, current-context: test, users: [{name: admin, user: {token: "$token"}}],
 clusters: [{name: test, cluster: {server: "https://$node_ip:6443", certificate-authority: $kube/apiserver.crt}}],
 contexts: [{name: test, context: {cluster: test, user: admin, namespace: dml}}]}
YAML
    daemon etcd --data-dir "$kube/etcd" --unsafe-no-fsync
    daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $node_ip --cert-dir "$kube" \
        --service-cluster-ip-range 10.96.0.0/16 --token-auth-file "$kube/tokens" --authorization-mode RBAC \
        --service-account-issuer https://kubernetes.default.svc --kubelet-preferred-address-types InternalIP \
        --service-account-key-file "$kube/accounts.key" --service-account-signing-key-file "$kube/accounts.key"
    eventually 180 kubectl get --raw /readyz
    daemon kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --root-ca-file "$kube/apiserver.crt"
    daemon kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false
}

# Builds the image of the process that holds a pod's namespaces.
build_pause_image() {
    local image=$kube/pause
    mkdir "$image"
    printf '#include <signal.h>\n#include <unistd.h>\nint main(void) { signal(SIGTERM, _exit); pause(); }\n' |
        cc -static -x c -o "$image/pause" -
    tar -C "$image" -cf "$image/layer.tar" pause
    jq -n --arg layer "sha256:$(sha256sum <"$image/layer.tar" | cut -c-64)" --arg arch "$(dpkg --print-architecture)" \
        '{os: "linux", architecture: $arch, config: {Cmd: ["/pause"]}, rootfs: {type: "layers", diff_ids: [$layer]}}' >"$image/config.json"
    echo '[{"Config": "config.json", "RepoTags": ["pause:test"], "Layers": ["layer.tar"]}]' >"$image/manifest.json"
    tar -C "$image" -cf "$kube/pause.tar" manifest.json config.json layer.tar
}

start_node() {
    mkdir "$kube/cni"
    cat >"$kube/cni/pods.conf" <<JSON
{"cniVersion": "0.4.0", "name": "pods", "type": "ptp",
 "ipam": {"type": "host-local", "subnet": "10.244.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}
JSON
    cat >"$kube/containerd.toml" <<TOML
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/pause:test"
restrict_oom_score_adj = true
cni = { bin_dir = "/usr/lib/cni", conf_dir = "$kube/cni" }
TOML
    daemon containerd --config "$kube/containerd.toml"
    build_pause_image
    eventually 60 ctr -n k8s.io images import "$kube/pause.tar"
    ctr -n k8s.io images import "$work/images.tar" >/dev/null

    # The kubelet changes these settings for the whole machine unless it finds them set.
    local setting controller
    for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
        echo "${setting#*=}" >"$kube/${setting##*/}"
        [[ ! -e /proc/sys/${setting%=*} ]] || mount --bind "$kube/${setting##*/}" "/proc/sys/${setting%=*}"
    done
    for controller in $(findmnt -rn -t cgroup,cgroup2 -o TARGET); do mkdir -p "$controller$DML_TEST_CGROUP"; done
    cat >"$kube/kubelet.yaml" <<YAML
---
{kind: KubeletConfiguration, apiVersion: kubelet.config.k8s.io/v1beta1, cgroupRoot: $DML_TEST_CGROUP, failSwapOn: false,
 failCgroupV1: false, oomScoreAdj: 0, clusterDNS: [$node_ip], clusterDomain: cluster.local, resolvConf: "",
 imageGCHighThresholdPercent: 100, evictionHard: {memory.available: 100Mi},
 authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}, authorization: {mode: AlwaysAllow}}
YAML
    daemon kubelet --config "$kube/kubelet.yaml" --kubeconfig "$KUBECONFIG" --hostname-override node --node-ip $node_ip
    daemon kube-proxy --kubeconfig "$KUBECONFIG" --hostname-override node --conntrack-max-per-core 0 --oom-score-adj 0
    eventually 180 kubectl wait --for condition=Ready node/node
}

# Stands in for CoreDNS: resolves the service `worker` to its address, and the headless service `db` to its endpoints.
start_dns() {
    mkdir "$kube/hosts"
    kubectl get service worker -o 'jsonpath={.spec.clusterIP} worker.dml.svc.cluster.local{"\n"}' >"$kube/hosts/worker"
    daemon dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --addn-hosts="$kube/hosts"
    local server=$! addresses
    kubectl get endpointslices -l kubernetes.io/service-name=db --watch -o json |
        jq --unbuffered -r '[.endpoints[]? | select(.conditions.ready).addresses[0]] | join(" ")' | while read -ra addresses; do
        printf '%s db.dml.svc.cluster.local\n' "${addresses[@]}" >"$kube/hosts/db"
        kill -HUP $server
    done &
}
