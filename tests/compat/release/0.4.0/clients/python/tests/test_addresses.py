"""Path prefixes, default ports and the default address."""

import contextlib
import os
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import dml
import pytest
from dml import _address


@contextlib.contextmanager
def stub(health=b"alive\n"):
    """Yields the port of a server that lists no nodes, and the paths of its requests."""
    paths = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            paths.append(self.path)
            self.send_response(200)
            self.end_headers()
            self.wfile.write(health if self.path.endswith("/healthz") else b'{"items": []}')

        def log_message(self, *_):
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server.server_port, paths
        server.shutdown()


def use_ports(monkeypatch, default, http):
    monkeypatch.setattr(_address, "DEFAULT_PORT", default)
    monkeypatch.setitem(_address.SCHEME_PORTS, "http", http)


@pytest.mark.parametrize(
    ("address", "port", "fallback", "prefix"),
    [
        ("host", 7300, None, ""),
        ("host:80/dml", 80, None, "/dml"),
        ("http://host/", 7300, 80, ""),
        ("https://[::1]/a/b%20c/", 7300, 443, "/a/b%20c"),
        ("https://host:443", 443, None, ""),
    ],
)
def test_addresses_are_parsed(address, port, fallback, prefix):
    worker = _address.parse(address)
    assert (worker.port, worker.fallback_port, worker.prefix) == (port, fallback, prefix)


@pytest.mark.parametrize("address", ["http://me:secret@host", "http://host/?a", "http://host#a", "host:port"])
def test_invalid_addresses_are_rejected(address):
    with pytest.raises(ValueError) as raised:
        dml.Cluster(address)
    assert "secret" not in str(raised.value)


def test_the_default_port_takes_precedence(monkeypatch):
    with stub() as (default, _), stub() as (http, paths):
        use_ports(monkeypatch, default, http)
        assert dml.Cluster("http://127.0.0.1").nodes() == []
    assert paths == []


def test_the_port_of_the_scheme_is_verified_once(monkeypatch, closed_port):
    with stub() as (http, paths):
        use_ports(monkeypatch, closed_port, http)
        cluster = dml.Cluster("http://127.0.0.1/ml/")
        assert cluster.nodes() == cluster.nodes() == []
        with pytest.raises(dml.NoAnswer):
            dml.Cluster("127.0.0.1").nodes()
    assert paths == ["/ml/healthz", "/ml/v1/nodes", "/ml/v1/nodes"]


def test_another_service_gets_only_probes(monkeypatch, closed_port):
    with stub(health=b"<html>") as (http, paths):
        use_ports(monkeypatch, closed_port, http)
        cluster = dml.Cluster("http://127.0.0.1")
        for _ in range(2):
            with pytest.raises(dml.NoAnswer, match=f":{closed_port}: .*port {http}: not a DML worker"):
                cluster.nodes()
    assert paths == ["/healthz"] * 2


def test_a_cluster_under_a_prefix(customers, closed_port):
    X, y = customers
    origin = "/".join(dml.local(options=["--path-prefix", "/team/ml"]).url.split("/")[:3])
    cluster = dml.Cluster([f"127.0.0.1:{closed_port}", f"{origin}/team/ml/"])
    model = cluster.train(X.assign(churn=y), "churn", "decision_tree").wait(120).best
    assert list(model.predict(X)["prediction"]) == list(y)


def test_the_default_address_comes_from_the_environment(monkeypatch):
    with pytest.raises(dml.NoAnswer, match=r"dml\.local\(\)"):
        dml.Cluster().nodes()
    monkeypatch.setenv("DML_CLUSTER", os.environ["DML_TEST_URL"])
    assert dml.Cluster().nodes()


def test_another_service_at_the_default_address_is_not_used(monkeypatch):
    with stub(health=b"ok") as (port, paths):
        monkeypatch.setattr(_address, "DEFAULT_ADDRESS", f"http://127.0.0.1:{port}")
        assert isinstance(dml.connect(), dml.LocalCluster)
    assert paths == ["/healthz"]
