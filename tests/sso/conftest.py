"""Starts the provider, a db node and two workers, of which the second has the setting `clients`."""

import contextlib
import os
import socket
import subprocess
import time
from pathlib import Path

import pytest
import requests
from provider import CLIENT_SECRET, Provider

PROGRAM = Path(os.environ["DML_PROGRAM"]).absolute()

SETTINGS = """
client_id = "dml"
client_secret_file = "client-secret"
audiences = ["dml-api"]
groups_claim = "realm.groups"
groups = [
    { name = "platform", owner = "ops", scope = "admin" },
    { name = "payroll", owner = "hr", scope = "write" },
    { name = "reports", owner = "sales", scope = "read" },
]
"""


class Site:
    def __init__(self, directory):
        self.directory = directory
        self.ca = str(directory / "ca.pem")
        with contextlib.ExitStack() as stack:
            probes = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(3)]
            self.db, *self.workers = [f"127.0.0.1:{probe.getsockname()[1]}" for probe in probes]
            self.url, self.other_url = [f"https://{worker}/dml" for worker in self.workers]
            self.provider = Provider(directory, f"{self.url}/login/callback")
        urls = f'issuer = "{self.provider.issuer}"\nconsole_url = "{self.url}"'
        (directory / "oidc.toml").write_text(urls + SETTINGS)
        (directory / "clients.toml").write_text(urls + SETTINGS + 'clients = ["billing"]\n')
        (directory / "client-secret").write_text(CLIENT_SECRET + "\n")

    def session(self, **headers):
        session = requests.Session()
        session.trust_env = False
        session.verify = self.ca
        session.headers.update(headers, connection="close")
        return session

    def call(self, token, method="GET", path="/v1/whoami", **options):
        return self.session(authorization=f"Bearer {token}").request(method, self.url + path, **options)

    def command(self, *arguments):
        return [PROGRAM, "--cluster", self.url, "--ca", self.ca, *arguments]

    def dml(self, *arguments):
        return subprocess.run(self.command(*arguments), capture_output=True, text=True, timeout=120)

    def is_ready(self):
        with contextlib.suppress(requests.ConnectionError):
            return all(self.session().get(f"{url}/readyz").ok for url in (self.url, self.other_url))


@pytest.fixture(scope="session")
def site(tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("site"))
    subprocess.run([PROGRAM, "cert", "init"], cwd=site.directory, check=True)
    with contextlib.ExitStack() as stack:

        def start(program, address, settings, *options):
            shared = ["--listen", address, "--identity", "cluster.pem", "--oidc", settings]
            process = subprocess.Popen([PROGRAM.with_name(program), *shared, *options], cwd=site.directory)
            stack.enter_context(process)
            stack.callback(process.kill)

        start("db", site.db, "oidc.toml", "--data", "db")
        commands = ["--allow-exec", "sh", "--exec-owners", "hr"]
        for worker, settings in zip(site.workers, ["oidc.toml", "clients.toml"], strict=True):
            start("worker", worker, settings, "--join", site.db, "--path-prefix", "/dml", *commands)
        deadline = time.monotonic() + 120
        while not site.is_ready():
            assert time.monotonic() < deadline
            time.sleep(0.1)
        yield site
