# shellcheck shell=bash
# Sourced before tests run. Keeps DML and boto3 away from the caller's AWS account, the instance metadata service and
# Amazon's endpoints. A test that needs a store sets its own loopback endpoint.
unset "${!AWS_@}"
export AWS_EC2_METADATA_DISABLED=true
export AWS_EC2_METADATA_SERVICE_ENDPOINT=http://127.0.0.1:1 AWS_ENDPOINT_URL=http://127.0.0.1:1
export AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null
# Nor may a shared directory search the caller's network.
export DML_NO_DISCOVERY=true
# Package managers may need the caller's proxy, but no server that a test starts is behind it.
no_proxy=localhost,127.0.0.0/8,127.0.0.1,::1,${no_proxy:-${NO_PROXY:-}}
export no_proxy NO_PROXY=$no_proxy
