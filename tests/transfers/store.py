"""Prepares the S3 servers of run.sh (`prepare`), or lists the key of each write (`versions PREFIX`)."""

import json
import os
import sys
from pathlib import Path
from typing import Any

import boto3

DIRECTORY = Path(os.environ["TRANSFERS_DIRECTORY"])
ENDPOINTS = {
    "s3": f"http://127.0.0.1:{os.environ['TRANSFERS_S3_PORT']}",
    "s3-tls": f"https://127.0.0.1:{os.environ['TRANSFERS_S3_TLS_PORT']}",
}
POLICY = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}]}


def connect(service: str, server: str, is_known: bool) -> Any:
    files = [DIRECTORY / f"{server}.{part}" for part in ("key", "secret")]
    key, secret = [file.read_text() if is_known else "nobody" for file in files]
    return boto3.client(
        service,
        endpoint_url=ENDPOINTS[server],
        region_name="us-east-1",
        verify=str(DIRECTORY / "ca.pem"),
        aws_access_key_id=key,
        aws_secret_access_key=secret,
    )


def prepare(server: str) -> None:
    # Exactly four requests without a known key: see run.sh.
    connect("s3", server, False).create_bucket(Bucket="lake")
    users = connect("iam", server, False)
    users.create_user(UserName="dml")
    key = users.create_access_key(UserName="dml")["AccessKey"]
    users.put_user_policy(UserName="dml", PolicyName="all", PolicyDocument=json.dumps(POLICY))
    (DIRECTORY / f"{server}.key").write_text(key["AccessKeyId"])
    (DIRECTORY / f"{server}.secret").write_text(key["SecretAccessKey"])
    # With versioning, a second write of one key leaves a trace.
    connect("s3", server, True).put_bucket_versioning(
        Bucket="lake", VersioningConfiguration={"Status": "Enabled"}
    )


if sys.argv[1] == "prepare":
    for name in ENDPOINTS:
        prepare(name)
else:
    versions = connect("s3", "s3", True).list_object_versions(Bucket="lake").get("Versions", [])
    print("\n".join(version["Key"] for version in versions if version["Key"].startswith(sys.argv[2])))
