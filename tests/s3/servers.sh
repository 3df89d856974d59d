# shellcheck shell=bash
# Sourced by run.sh, in a directory with store.pem and store.key. Starts these servers on loopback:
#
#   AWS_ENDPOINT_URL   SeaweedFS
#   TLS_ENDPOINT       nginx in front of it, with TLS 1.2 only, like AWS PrivateLink
#   FORWARD_PROXY      tinyproxy, which requires a password and logs to proxy.log
#   MOTO_ENDPOINT      moto, whose STS checks signatures and issues credentials that its S3 accepts
# shellcheck disable=SC2154
. "$root/tests/s3/seaweedfs.sh"
unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY
start_seaweedfs "$PWD/seaweedfs"

read -r tls_port proxy_port moto_port < <("$python" -c '
import socket
sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(3)]
print(*(each.getsockname()[1] for each in sockets))')
export TLS_ENDPOINT=https://127.0.0.1:$tls_port MOTO_ENDPOINT=http://127.0.0.1:$moto_port
export FORWARD_PROXY=http://ann:password@127.0.0.1:$proxy_port

mkdir nginx
cp store.pem store.key nginx/
cat >nginx/nginx.conf <<NGINX
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    server {
        listen 127.0.0.1:$tls_port ssl;
        ssl_protocols TLSv1.2;
        ssl_certificate store.pem;
        ssl_certificate_key store.key;
        client_max_body_size 0;
        # Amazon S3 rejects a write without a checksum in a bucket with Object Lock. SeaweedFS does not.
        set \$checksum "\$request_method \$uri:\$http_x_amz_checksum_sha256";
        if (\$checksum ~ "^PUT /locked/.*:\$") {
            return 400 "<Error><Code>InvalidRequest</Code><Message>Object Lock needs a digest</Message></Error>";
        }
        location / {
            proxy_pass $AWS_ENDPOINT_URL;
            proxy_set_header Host \$http_host;
        }
    }
}
NGINX
PATH=$PATH:/usr/sbin nginx -p "$PWD/nginx" -c nginx.conf -e stderr &

printf '%s\n' "Listen 127.0.0.1" "Port $proxy_port" "BasicAuth ann password" "LogFile \"$PWD/proxy.log\"" \
    "LogLevel Connect" >tinyproxy.conf
tinyproxy -d -c tinyproxy.conf &

# The first requests, which create a bucket, a user and a role, need no known key.
INITIAL_NO_AUTH_ACTION_COUNT=6 "$venv/bin/moto_server" -H 127.0.0.1 -p "$moto_port" >moto.log 2>&1 &

for port in "$tls_port" "$proxy_port" "$moto_port"; do
    for _ in $(seq 1200); do (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null && break || sleep 0.1; done
done
