#!/usr/bin/env bash
# Tests swarm.yaml and autoscale/swarm.yaml on a swarm of three Docker engines, each in a network namespace of its own.
# Needs root, Docker, curl, iproute2, iptables and jq.
source "$(dirname "$0")/orchestrator.sh"

machines=(1 2 3)
# The routing mesh and virtual addresses need a kernel with IPVS, so Swarm's DNS spreads the requests instead.
address=tasks.worker:7300
export DOCKER_HOST=unix:///run/machine1/docker.sock DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1
export WORKER_CPUS=0.5 WORKER_MEMORY=512M

on() { docker -H "unix:///run/machine$1/docker.sock" "${@:2}"; }

diagnose() {
    docker stack ps --no-trunc dml
    timeout 10 docker service logs --tail 10 dml_db
    timeout 10 docker service logs --tail 10 dml_worker
    timeout 10 docker service logs --tail 10 dml_autoscaler
}

start_machine() {
    local name=machine$1
    ip netns add "$name"
    ip link add "$name" master lan up type veth peer name eth0 netns "$name"
    ip -n "$name" address add "10.213.78.1$1/24" dev eth0
    ip -n "$name" link set lo up
    ip -n "$name" link set eth0 up
    ip -n "$name" route add default via 10.213.78.1
    echo '{}' >"$work/daemon.json"
    nsenter "--net=/run/netns/$name" unshare --uts sh -c 'hostname "$0" && exec "$@"' "$name" \
        dockerd --config-file "$work/daemon.json" --data-root "$work/$name" --exec-root "/run/$name" \
        --pidfile "/run/$name.pid" --cgroup-parent "$DML_TEST_CGROUP" -H "unix:///run/$name/docker.sock" &>"$work/$name.log" &
    eventually 60 on "$1" info
    on "$1" load -q -i "$work/images.tar" >/dev/null
}

# Prints the IDs of a service's containers on one machine, or on all: containers SERVICE [MACHINE]
containers() {
    local n
    for n in ${2:-${machines[@]}}; do on "$n" ps -q --filter "label=com.docker.swarm.service.name=dml_$1"; done
}
count_workers() { containers worker | wc -l; }
is_healthy() { [[ $(on "$1" inspect -f '{{.State.Health.Status}}' "$(containers db "$1")") = healthy ]]; }
is_complete() { active db 3 && active worker 3 && is_healthy 1 && is_healthy 2 && is_healthy 3; }
has_update_state() { [[ $(docker service inspect -f '{{.UpdateStatus.State}}' "$1") = "$2" ]]; }

# Adds (-A) or deletes (-D) rules that cut machine 3 off the overlay networks. Swarm itself does not notice.
partition() {
    nsenter --net=/run/netns/machine3 iptables "$1" INPUT -p udp --dport 4789 -j DROP
    nsenter --net=/run/netns/machine3 iptables "$1" OUTPUT -p udp --dport 4789 -j DROP
}

# Runs dml in a container, against the worker on the same machine: beside MACHINE ARGUMENT...
beside() {
    on "$1" run --rm --user 0 --network "container:$(containers worker "$1" | head -1)" -v "$PWD/data:/data:ro" \
        -v "$secrets:/secrets:ro" dml --cluster https://127.0.0.1:7300 --identity /secrets/admin.pem "${@:2}"
}

replace_volumes() {
    # On a fast network, a new node would be filled before even a liveness check passed.
    local n
    for n in "${machines[@]}"; do tc qdisc add dev "machine$n" root tbf rate 16mbit burst 64k latency 20ms; done
    # The autoscaler's deployment uses this file too, and so restarts no db node, which would forget the workers that left.
    cat >"$work/replaced.yaml" <<YAML
services: {db: {volumes: ['empty:/var/lib/dml'], deploy: {update_config: {delay: 0s}}}}
volumes: {empty: {name: empty}}
YAML
    docker stack deploy -d --resolve-image never -c deploy/swarm.yaml -c "$work/replaced.yaml" dml >/dev/null
    eventually 600 has_update_state dml_db completed
    for n in "${machines[@]}"; do tc qdisc del dev "machine$n" root; done
}

step "a swarm of three machines"
ip link add lan up type bridge
ip address add 10.213.78.1/24 dev lan
# Clients resolve names as containers do.
echo "nameserver 127.0.0.11" >"$work/resolv.conf"
mount --bind "$work/resolv.conf" /etc/resolv.conf
# The autoscaler mounts the manager's socket from its usual path.
ln -s /run/machine1/docker.sock /run/docker.sock
for n in "${machines[@]}"; do start_machine "$n"; done
docker swarm init --advertise-addr 10.213.78.11 >/dev/null
for n in 2 3; do on "$n" swarm join --token "$(docker swarm join-token -q worker)" 10.213.78.11:2377 >/dev/null; done
for n in "${machines[@]}"; do docker node update --label-add dml.db=true "machine$n" >/dev/null; done
docker secret create dml_cluster "$secrets/cluster.pem" >/dev/null
docker stack deploy -d --resolve-image never -c deploy/swarm.yaml dml >/dev/null
# An idle container lends clients its place on the network for applications.
docker run -d --name client --network dml_users dml up >/dev/null
as_client=(nsenter -n -t "$(docker inspect -f '{{.State.Pid}}' client)")
eventually 300 is_complete
train_and_predict first
check_worker_sizes

step "a killed db node returns on its machine with its data"
on 2 kill "$(containers db 2)" "$(containers worker 2)" >/dev/null
eventually 300 is_complete
holds /v1/nodes '[.items[] | select(.role == "db")] | length == 3' >/dev/null || fail "a db node lost its identity"

step "both sides of a partition work, and merge afterwards"
eventually 60 beside 3 cluster
partition -A
for n in 1 3; do
    eventually 120 beside "$n" train /data/penguins.csv --target species --model gaussian_nb --name "side$n" --seed "$n"
done
partition -D
eventually 120 beside 1 training show side3
eventually 120 beside 3 training show side1
eventually 300 is_complete

step "a rolling update that gives every db node an empty volume loses nothing"
check_replacement replace_volumes

step "the autoscaler"
docker secret create dml_ca "$secrets/ca.pem" >/dev/null
echo "token = '$(dml token add autoscaler --scope read 2>/dev/null)'" | docker secret create dml_autoscaler - >/dev/null
echo "services: {autoscaler: {command: 'autoscale swarm dml_worker ${scaling[*]}'}}" >"$work/faster.yaml"
docker stack deploy -d --resolve-image never -c deploy/swarm.yaml -c deploy/autoscale/swarm.yaml \
    -c "$work/faster.yaml" -c "$work/replaced.yaml" dml >/dev/null
check_autoscaling count_workers
docker service logs --raw dml_autoscaler

step "a service is not scaled during its update"
docker service rm dml_autoscaler >/dev/null
docker service update -d --force --update-delay 1h dml_worker >/dev/null
eventually 60 has_update_state dml_worker updating
dml autoscale swarm dml_worker --min 3 --max 3 &>"$work/autoscale" &
eventually 60 grep "not scaled until its rollout ends" "$work/autoscale"
step "the swarm passed"
