# An image that contains one DML binary and root certificates. PROGRAM is db, worker or dml.
#
# To compile from source (requires BuildKit):
#
#   docker build -f deploy/Dockerfile --build-arg PROGRAM=db -t dml-db .
#
# To build offline from an existing binary (deploy/dist.sh writes them to dist/):
#
#   docker build -f deploy/Dockerfile --build-arg PROGRAM=db -t dml-db --target prebuilt dist
#
# A worker with ONNX Runtime for imported models, and DuckDB for SQL (deploy/dist-onnx.sh writes dist/onnx/):
#
#   docker build -f deploy/Dockerfile -t dml-worker-onnx --target onnx .
#   docker build -f deploy/Dockerfile -t dml-worker-onnx --target onnx-prebuilt dist/onnx

ARG PROGRAM=worker

FROM scratch AS dml
USER 65532:65532
# Spool uploads to disk rather than memory.
ENV TMPDIR=/var/lib/dml DML_DATA=/var/lib/dml/data DML_CACHE=/var/lib/dml/db-nodes.json
# Workers serve clients on port 7300. Db nodes listen on port 7301.
EXPOSE 7300 7301
ENTRYPOINT ["/program"]

# Checks liveness, not readiness: a worker that cannot reach a db node is not ready, but needs no restart.
FROM dml AS worker
HEALTHCHECK --interval=5s --timeout=6s --start-period=5s CMD ["/program", "--check"]

# A db node first becomes healthy when all data has its replicas, so that a rolling update waits for them. Failures during
# the start period do not kill the container. After the first success, this checks only liveness.
FROM dml AS db
HEALTHCHECK --interval=5s --timeout=10s --start-period=8760h CMD ["/program", "--check", "--replicated"]

FROM ${PROGRAM} AS prebuilt
ARG PROGRAM
COPY --chown=65532:65532 data /var/lib/dml
COPY root /
COPY ${PROGRAM} /program

FROM prebuilt AS onnx-prebuilt
ENV DML_ONNX_RUNTIME=/opt/onnxruntime

FROM rust:1.95-slim-bookworm AS build-onnx
RUN apt-get update && apt-get install -y --no-install-recommends python3-pip
COPY . /source
WORKDIR /source
RUN deploy/dist-onnx.sh

FROM ${PROGRAM} AS onnx
ARG PROGRAM
COPY --from=build-onnx --chown=65532:65532 /source/dist/onnx/data /var/lib/dml
COPY --from=build-onnx /source/dist/onnx/${PROGRAM} /program
COPY --from=build-onnx /source/dist/onnx/root /
ENV DML_ONNX_RUNTIME=/opt/onnxruntime

FROM rust:1.95-slim-bookworm AS build
COPY . /source
WORKDIR /source
RUN deploy/dist.sh

FROM ${PROGRAM}
ARG PROGRAM
COPY --from=build --chown=65532:65532 /source/dist/data /var/lib/dml
COPY --from=build /source/dist/root /
COPY --from=build /source/dist/${PROGRAM} /program
