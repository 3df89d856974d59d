# shellcheck shell=bash
# Functions that run SeaweedFS, a real S3 server, on loopback. Source this file. It needs curl and python3, and `weed`
# on the PATH or in $WEED.

# Starts a server with its data in the directory $1, and creates the bucket `dml`. Exports the AWS variables that reach
# it, and sets `seaweedfs_pid`. A second start on the same directory has the same data and endpoint.
start_seaweedfs() {
    local directory=$1 ports
    mkdir -p "$directory"
    [[ -f $directory/ports ]] || python3 -c '
import socket
sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(8)]
print(*(each.getsockname()[1] for each in sockets))' >"$directory/ports"
    read -ra ports <"$directory/ports"

    unset AWS_SESSION_TOKEN AWS_PROFILE AWS_ENDPOINT_URL_S3
    export AWS_ACCESS_KEY_ID=dml-test AWS_SECRET_ACCESS_KEY=dml-test-secret AWS_REGION=us-east-1
    export AWS_ENDPOINT_URL=http://127.0.0.1:${ports[0]} AWS_EC2_METADATA_DISABLED=true
    cat >"$directory/s3.json" <<JSON
{"identities": [{
    "name": "dml",
    "credentials": [{"accessKey": "$AWS_ACCESS_KEY_ID", "secretKey": "$AWS_SECRET_ACCESS_KEY"}],
    "actions": ["Admin", "Read", "List", "Write"]
}]}
JSON
    "${WEED:-weed}" -logtostderr server -dir="$directory" -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false \
        -s3 -s3.config="$directory/s3.json" -s3.iam=false -s3.port.iceberg=0 \
        -s3.port="${ports[0]}" -s3.port.grpc="${ports[1]}" -s3.localSocket="$directory/s3.sock" \
        -master.port="${ports[2]}" -master.port.grpc="${ports[3]}" -master.volumeSizeLimitMB=1024 \
        -volume.port="${ports[4]}" -volume.port.grpc="${ports[5]}" -volume.max=64 -volume.preStopSeconds=0 \
        -volume.minFreeSpace=100MiB \
        -filer.port="${ports[6]}" -filer.port.grpc="${ports[7]}" -filer.localSocket="$directory/filer.sock" \
        >>"$directory/log" 2>&1 &
    seaweedfs_pid=$!

    # The gateway responds before a volume is writable, so only a stored object proves that the server is ready.
    local deadline=$((SECONDS + 120))
    until s3_request dml/ready --request PUT --data-binary @"$directory/s3.json" >/dev/null 2>&1; do
        if ((SECONDS > deadline)) || ! kill -0 "$seaweedfs_pid" 2>/dev/null; then
            tail -n 20 "$directory/log" >&2
            echo "SeaweedFS did not start" >&2
            return 1
        fi
        s3_request dml --request PUT >/dev/null 2>&1 || sleep 0.3
    done
    s3_request dml/ready --request DELETE
}

# Kills the server, as a crash would.
stop_seaweedfs() {
    kill -KILL "$seaweedfs_pid"
    wait "$seaweedfs_pid" 2>/dev/null || true
}

# Sends a signed request for the path $1, which is BUCKET[/KEY][?QUERY]. Further arguments go to curl.
s3_request() {
    curl --silent --show-error --fail --noproxy '*' --max-time 60 --aws-sigv4 "aws:amz:$AWS_REGION:s3" \
        --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
        --header 'content-type: application/octet-stream' "${@:2}" "$AWS_ENDPOINT_URL/$1"
}
