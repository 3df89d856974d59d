# A hyperparameter search as a pipeline of one producer, three consumers and one collector, started with one command:
#
#   docker compose -f deploy/search/compose.yaml up --build
#
# The producer submits the trials and exits. Consumers take trials as they have capacity, one per CPU. The collector
# reports the best result so far, prints the best hyperparameters when all trials have finished, and exits. Start order
# does not matter: a container that starts too early is restarted. You can kill any consumer or add more during a search:
#
#   docker compose -f deploy/search/compose.yaml up -d --scale consumer=6 --no-recreate
#
# Set the environment variables TABLE, TARGET and TRIALS to run a different search. `down` discards the results.

x-node: &node
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 30s
  depends_on: &first {secrets: {condition: service_completed_successfully}}
  volumes: ["/var/lib/dml", "secrets:/run/secrets:ro"]
  networks: [search]

x-user: &user
  image: dml
  restart: on-failure
  depends_on: *first
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  environment:
    # These clients need only admin.pem, but can also read the cluster key in the same volume. This example assumes that
    # whoever starts it owns the whole cluster.
    DML_CLUSTER: https://consumer:7300
    DML_IDENTITY: /run/secrets/admin.pem
  volumes: ["../../data:/data:ro", "secrets:/run/secrets:ro"]
  networks: [search]

services:
  # Generates the cluster key and an administrator certificate, unless they already exist.
  secrets:
    image: dml
    # Also builds the image for the producer and the collector.
    build: &build
      context: ../..
      dockerfile: deploy/Dockerfile
      args: {PROGRAM: dml}
    command: ["cluster", "init", "--out", "/var/lib/dml"]
    network_mode: none
    volumes: ["secrets:/var/lib/dml"]
  producer:
    <<: *user
    command: ["tune", "/data/${TABLE:-houses.csv}", "--target", "${TARGET:-price}", "--trials", "${TRIALS:-60}", "--name", "search"]
  collector:
    <<: *user
    command: ["study", "watch", "search"]
  consumer:
    <<: *node
    image: dml-worker
    build:
      <<: *build
      args: {PROGRAM: worker}
    scale: 3
    environment: &environment
      DML_JOIN: db
      DML_LISTEN: 0.0.0.0:7300
      DML_LOG_FORMAT: json
      DML_IDENTITY: /run/secrets/cluster.pem
  db:
    <<: *node
    image: dml-db
    build:
      <<: *build
      args: {PROGRAM: db}
    scale: 3
    environment:
      <<: *environment
      DML_LISTEN: 0.0.0.0:7301
    # A db node is healthy once all data has its replicas, however long that takes (docs/reference/cluster-changes.md#rollouts).
    healthcheck:
      test: [CMD, /program, --check, --replicated]
      interval: 5s
      timeout: 10s
      start_period: 8760h

networks:
  search:

volumes:
  secrets:
