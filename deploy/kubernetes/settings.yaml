# Settings shared by all nodes.
apiVersion: v1
kind: ConfigMap
metadata:
  name: settings
data:
  # The headless service, which resolves to all db nodes.
  DML_JOIN: db
  DML_LOG_FORMAT: json
  # The cluster key, which nodes use to authenticate each other (docs/operations/security.md). To run without certificates, replace
  # this with DML_INSECURE: "true", switch the probes to HTTP and remove the secret. Anyone in the namespace can then
  # read and delete everything.
  DML_IDENTITY: /run/secrets/dml/cluster.pem
