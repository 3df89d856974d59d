"""Checks TLS, proxies, Object Lock, multipart uploads, roles and table URLs against real servers."""

import json
import os
import random
import subprocess
import sys
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config

DML = sys.argv[1]
TLS = {"AWS_ENDPOINT_URL": os.environ["TLS_ENDPOINT"], "AWS_CA_BUNDLE": "ca.pem"}
NO_KEYS = {"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": ""}
S3 = boto3.client("s3")


def run(*arguments: str, code: int = 0, **variables: str) -> str:
    """Runs dml, and returns its output or, if it is expected to fail, its error."""
    inherited = {name: value for name, value in os.environ.items() if not name.upper().endswith("_PROXY")}
    environment = inherited | {"HOME": os.getcwd()} | variables
    done = subprocess.run([DML, *arguments], env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == code, done
    return done.stderr if code else done.stdout


def run_json(*arguments: str, **variables: str) -> Any:
    return json.loads(run(*arguments, "--json", code=0, **variables))


def write_parts() -> None:
    """Writes a partitioned table to the directory `sales` and to s3://lake/sales."""
    S3.create_bucket(Bucket="lake")
    S3.put_object(Bucket="lake", Key="sales/")
    generator = random.Random(1)
    for part in range(12):
        path = Path(f"sales/region=ü {part % 2}/part-{part}.csv")
        path.parent.mkdir(parents=True, exist_ok=True)
        rows = (",".join(f"{generator.random():.6f}" for _ in range(41)) for _ in range(5000))
        path.write_text("\n".join([",".join(f"x{column}" for column in range(41)), *rows]))
        S3.upload_file(str(path), "lake", str(path))


def tables_at_urls_equal_local_ones() -> None:
    expected = run_json("dataset", "add", "sales")["id"]
    assert run_json("dataset", "add", "s3://lake/sales")["id"] == expected
    assert run_json("dataset", "add", "s3://lake/sales/", **TLS)["id"] == expected

    key = "sales/region=ü 0/part-0.csv"
    expected = run_json("dataset", "add", key)["id"]
    assert run_json("dataset", "add", f"s3://lake/{key}")["id"] == expected
    signer = boto3.client("s3", endpoint_url=TLS["AWS_ENDPOINT_URL"], config=Config(signature_version="s3v4"))
    presigned = signer.generate_presigned_url("get_object", {"Bucket": "lake", "Key": key})
    assert run_json("dataset", "add", presigned, SSL_CERT_FILE="ca.pem")["id"] == expected
    error = run("dataset", "add", presigned, code=5)
    assert "SSL_CERT_FILE" in error, error
    assert "Signature" not in error, error


def the_ca_bundle_and_the_proxy_apply() -> None:
    add = ("dataset", "add", "s3://lake/sales/region=ü 1/part-1.csv")
    assert "AWS_CA_BUNDLE" in run(*add, code=5, **TLS | {"AWS_CA_BUNDLE": ""})
    proxy = os.environ["FORWARD_PROXY"]
    run_json(*add, HTTPS_PROXY=proxy, **TLS)
    run_json(*add, HTTP_PROXY=proxy)
    log = Path("proxy.log").read_text()
    assert f"CONNECT {TLS['AWS_ENDPOINT_URL'].removeprefix('https://')}" in log, log
    assert f"GET {os.environ['AWS_ENDPOINT_URL']}/lake/" in log, log
    assert "proxy" in run(*add, code=5, HTTPS_PROXY=proxy.replace("password", "wrong"), **TLS)


def a_large_model_goes_to_a_locked_bucket_in_parts() -> None:
    S3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}
    S3.put_object_lock_configuration(
        Bucket="locked", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
    )
    run(
        "train",
        "s3://lake/sales/",
        "--target",
        "x0",
        "--model",
        "knn_regressor",
        "--holdout",
        "0.001",
        "--name",
        "large",
    )
    push = ("model", "push", "large", "s3://locked")
    assert "Object Lock" in run(*push, code=1, AWS_REQUEST_CHECKSUM_CALCULATION="when_required", **TLS)
    run_json(*push, **TLS)
    keys = [entry["Key"] for entry in S3.list_objects_v2(Bucket="locked")["Contents"]]
    model = S3.head_object(Bucket="locked", Key=next(key for key in keys if key.endswith("model.dml")))
    assert "-" in model["ETag"], f"not a multipart upload: {model}"
    index = S3.head_object(Bucket="locked", Key="large/index.json")
    assert index["ObjectLockMode"] == "GOVERNANCE", index
    assert run_json(*push)["files_sent"] == 0
    run("model", "pull", "s3://locked/large", "-o", "pulled.dml")
    run("model", "download", "large", "-o", "original.dml")
    assert Path("pulled.dml").read_bytes() == Path("original.dml").read_bytes()


def a_connection_uses_a_profile_and_imports_a_prefix() -> None:
    Path("credentials").write_text(
        f"[lake]\naws_access_key_id = {os.environ['AWS_ACCESS_KEY_ID']}\n"
        f"aws_secret_access_key = {os.environ['AWS_SECRET_ACCESS_KEY']}\n"
    )
    Path("connections.toml").write_text('[lake]\nurl = "s3://lake"\nprofile = "lake"\n')
    variables = {"DML_CONNECTIONS": "connections.toml", "AWS_SHARED_CREDENTIALS_FILE": "credentials"}
    imported = run_json(
        "dataset", "import", "s3://lake/sales/", AWS_ACCESS_KEY_ID="not-this-key", **variables
    )
    assert imported["id"] == run_json("dataset", "add", "sales")["id"]


def an_assumed_role_has_more_rights_than_its_user() -> None:
    endpoint = os.environ["MOTO_ENDPOINT"]
    iam = boto3.client("iam", endpoint_url=endpoint, region_name="us-east-1")

    def allow(action: str) -> str:
        statement = {"Effect": "Allow", "Action": action, "Resource": "*"}
        return json.dumps({"Version": "2012-10-17", "Statement": [statement]})

    # Six requests: see servers.sh.
    boto3.client("s3", endpoint_url=endpoint).create_bucket(Bucket="models")
    iam.create_user(UserName="ann")
    key = iam.create_access_key(UserName="ann")["AccessKey"]
    iam.put_user_policy(UserName="ann", PolicyName="assume", PolicyDocument=allow("sts:AssumeRole"))
    role = iam.create_role(RoleName="writer", AssumeRolePolicyDocument=allow("sts:AssumeRole"))["Role"]
    iam.put_role_policy(RoleName="writer", PolicyName="write", PolicyDocument=allow("s3:*"))
    Path("config").write_text(
        f"[default]\naws_access_key_id = {key['AccessKeyId']}\n"
        f"aws_secret_access_key = {key['SecretAccessKey']}\n"
        f"[profile writer]\nrole_arn = {role['Arn']}\nsource_profile = default\n"
    )
    variables = NO_KEYS | {"AWS_ENDPOINT_URL": endpoint, "AWS_CONFIG_FILE": "config"}
    push = ("model", "push", "our birds, 2026 #1", "s3://models")
    assert "came from the profile 'default'" in run(*push, code=1, **variables)
    assert run_json(*push, AWS_PROFILE="writer", **variables)["files_sent"] == 4


write_parts()
for check in (
    tables_at_urls_equal_local_ones,
    the_ca_bundle_and_the_proxy_apply,
    a_large_model_goes_to_a_locked_bucket_in_parts,
    a_connection_uses_a_profile_and_imports_a_prefix,
    an_assumed_role_has_more_rights_than_its_user,
):
    check()
    print(f"ok: {check.__name__}")
