"""A model that never returns, allocates too much or crashes does not take its worker down."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor

import graphs
import numpy as np
import pandas as pd
import pytest
import requests
from server import Server, assert_problem, process_state, until

FOREVER = pd.DataFrame({"x": [1e18]})


def assert_serves(server, name):
    assert list(server.predict(name, pd.DataFrame({"x": [3]}))["prediction"]) == [3]


def start_forever(server, name):
    """Starts a run that never ends, and disconnects."""
    with pytest.raises(requests.Timeout):
        server.send_tensors(name, {"x": FOREVER.to_numpy(np.float32)}, timeout=1)


def cpu_ticks(pid):
    return int(process_state(pid)[11])


def test_a_run_that_never_ends_is_stopped(tmp_path):
    with Server(tmp_path, "--onnx-timeout", "5s", "--slots", "1") as server:
        server.deploy("loop", graphs.loop())
        assert_serves(server, "loop")
        [host] = server.hosts()
        assert_problem(server.send_table("loop", FOREVER), 504, "model-timeout", "--onnx-timeout")
        until(lambda: process_state(host) is None)
        assert_serves(server, "loop")


def test_a_model_cannot_exceed_its_memory(tmp_path):
    with Server(tmp_path, "--onnx-memory", "1GiB") as server:
        server.deploy("ones", graphs.ones())
        response = server.send_tensors("ones", {"x": np.array([1 << 29])})
        assert response.status_code == 500 and "--onnx-memory" in response.text, response.text
        # This fits in the child process, but must not be sent to the worker.
        response = server.send_tensors("ones", {"x": np.array([70 << 20])})
        assert response.status_code in (400, 422) and "outputs exceed" in response.text, response.text
        assert list(server.infer("ones", {"x": np.array([2])})["y"]) == [1, 1]


def test_a_model_that_is_too_large_is_not_registered(tmp_path):
    with Server(tmp_path, "--onnx-memory", "256MiB") as server:
        large = graphs.linear(None, np.zeros((6000, 6000), np.float32))
        assert_problem(server.upload("large", large.SerializeToString()), 422, "bad-model", "--onnx-memory")
        assert server.upload("small", graphs.identity([None, 1]).SerializeToString()).status_code == 201


def test_a_crashed_process_is_replaced(tmp_path):
    with Server(tmp_path, "--slots", "1", "--onnx-timeout", "1h") as server, ThreadPoolExecutor() as threads:
        server.deploy("loop", graphs.loop())
        assert_serves(server, "loop")
        [idle] = server.hosts()
        os.kill(idle, signal.SIGKILL)
        until(lambda: process_state(idle) is None and len(os.listdir(f"/proc/{idle}/task")) == 1)
        assert_serves(server, "loop")

        [busy] = server.hosts()
        before = cpu_ticks(busy)
        pending = threads.submit(server.send_table, "loop", FOREVER)
        until(lambda: cpu_ticks(busy) > before + 10)
        os.kill(busy, signal.SIGABRT)
        assert_problem(pending.result(), 500, "model-crashed", "SIGABRT")
        assert_serves(server, "loop")


def test_a_cancelled_request_does_not_answer_the_next(tmp_path):
    with Server(tmp_path, "--slots", "1", "--onnx-timeout", "1h") as server:
        server.deploy("loop", graphs.loop())
        assert_serves(server, "loop")
        [host] = server.hosts()
        os.kill(host, signal.SIGSTOP)
        try:
            with pytest.raises(requests.Timeout):
                server.send_tensors("loop", {"x": np.array([[7]], np.float32)}, timeout=1)
        finally:
            os.kill(host, signal.SIGCONT)
        assert_serves(server, "loop")
        assert server.hosts() == [host]


def test_a_busy_model_gets_another_process_and_none_outlives_the_worker(tmp_path):
    with Server(tmp_path, "--slots", "2", "--onnx-timeout", "1h") as server:
        server.deploy("loop", graphs.loop())
        assert_serves(server, "loop")
        [busy] = server.hosts()
        before = cpu_ticks(busy)
        start_forever(server, "loop")
        until(lambda: cpu_ticks(busy) > before + 10)
        assert_serves(server, "loop")
        hosts = server.hosts()
        assert len(hosts) == 2
    until(lambda: not any(map(process_state, hosts)))
