# Three db nodes and three workers on one machine:
#
#   docker compose -f deploy/compose.yaml up --build -d
#   docker compose -f deploy/compose.yaml cp secrets:/var/lib/dml/admin.pem .
#   dml --cluster https://127.0.0.1:7300,https://127.0.0.1:7301 --identity admin.pem cluster
#
# The cluster tolerates the failure of any two db nodes and all but one worker.

x-node: &node
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # Time for a node to finish work in progress on shutdown.
  stop_grace_period: 30s
  depends_on: {secrets: {condition: service_completed_successfully}}

x-environment: &environment
  # A network alias that resolves to all db nodes.
  DML_JOIN: db
  DML_LOG_FORMAT: json
  # The cluster key, which nodes use to authenticate each other (docs/security.md). To run without certificates, replace
  # this with DML_INSECURE: "true". Anyone on the network can then read and delete everything.
  DML_IDENTITY: /run/secrets/cluster.pem

x-db: &db
  <<: *node
  image: dml-db
  environment:
    <<: *environment
    DML_LISTEN: 0.0.0.0:7301
  networks:
    cluster:
      aliases: [db]

services:
  # Generates the cluster key and an administrator certificate, unless they already exist.
  secrets:
    image: dml
    build: &build
      context: ..
      dockerfile: deploy/Dockerfile
      args: {PROGRAM: dml}
    command: ["cluster", "init", "--out", "/var/lib/dml"]
    network_mode: none
    volumes: ["secrets:/var/lib/dml"]
  db1:
    <<: *db
    # Builds the image for all three db nodes, because concurrent builds of one image conflict.
    build:
      <<: *build
      args: {PROGRAM: db}
    volumes: ["db1:/var/lib/dml", "secrets:/run/secrets:ro"]
  db2:
    <<: *db
    volumes: ["db2:/var/lib/dml", "secrets:/run/secrets:ro"]
  db3:
    <<: *db
    volumes: ["db3:/var/lib/dml", "secrets:/run/secrets:ro"]
  worker:
    <<: *node
    image: dml-worker
    build:
      <<: *build
      args: {PROGRAM: worker}
    scale: 3
    environment:
      <<: *environment
      DML_LISTEN: 0.0.0.0:7300
    # A worker caches the addresses of db nodes in /var/lib/dml.
    volumes: ["/var/lib/dml", "secrets:/run/secrets:ro"]
    ports: ["127.0.0.1:${PORTS:-7300-7309}:7300"]
    networks: [cluster]

networks:
  cluster:

volumes:
  secrets:
  db1:
  db2:
  db3:
