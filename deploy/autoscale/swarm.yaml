# Scales the workers of ../swarm.yaml by their backlog (docs/reference/autoscaling.md). Once the cluster runs, give the autoscaler the
# CA certificate and a token, and deploy both files:
#
#   docker secret create dml_ca deploy/secrets/ca.pem
#   token=$(dml --cluster https://MACHINE:7300 --identity deploy/secrets/admin.pem token add autoscaler --scope read)
#   echo "token = '$token'" | docker secret create dml_autoscaler -
#   docker stack deploy -c deploy/swarm.yaml -c deploy/autoscale/swarm.yaml dml
#
# Every deployment resets the number of workers to WORKERS. To keep a busy pool, first run:
#
#   export WORKERS=$(docker service inspect -f '{{.Spec.Mode.Replicated.Replicas}}' dml_worker)

services:
  autoscaler:
    image: dml
    command: [autoscale, swarm, dml_worker, --min, "2", --max, "20"]
    environment:
      DML_CLUSTER: https://tasks.worker:7300
      DML_CA: /run/secrets/ca.pem
      DML_CONFIG: /run/secrets/autoscaler.toml
    secrets:
      - {source: ca, target: ca.pem}
      - {source: autoscaler, target: autoscaler.toml}
    # A manager's socket gives full control of the swarm, and belongs to root. The autoscaler listens on no port.
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
    user: "0"
    read_only: true
    cap_drop: [ALL]
    networks: [users]
    deploy:
      placement:
        constraints: [node.role == manager]

secrets:
  ca:
    external: true
    name: dml_ca
  autoscaler:
    external: true
    name: dml_autoscaler
