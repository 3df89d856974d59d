"""Replays 26 weeks on a moved clock, with only `dml deployment retrain` and the uploads of outcomes.

Usage: replay.py DML DIRECTORY. The same customers are scored every week, and their outcomes arrive 20 days
later. The relation behind `churn` changes in week 9, and its first retraining fails. That behind `spend`
never changes, and it is retrained every week. All nodes restart whenever the clock moves.
"""

import datetime
import glob
import io
import json
import os
import socket
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import numpy as np
import pandas as pd
from sklearn import metrics

WEEKS = 26
CHANGE_DAY = 63
DELAY_DAYS = 20
CUSTOMERS = 400
FEATURES = ["a", "b", "c"]
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
RNG = np.random.default_rng(1)


def eventually(what, condition):
    deadline = time.monotonic() + 180
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out until {what}"
        time.sleep(0.1)
    return result


class Cluster:
    def __init__(self, program, root):
        self.program = program
        self.root = root
        self.process = None

    def start(self, day, *options):
        self.stop()
        (library,) = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
        clock = {"LD_PRELOAD": library, "FAKETIME": f"+{day}d", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            address = f"127.0.0.1:{probe.getsockname()[1]}"
        self.url = f"http://{address}"
        self.day = day
        command = [self.program, "--data", self.root / "data", "up", "--dbs", "3", "--listen", address]
        with open(self.root / "log", "a") as log:
            self.process = subprocess.Popen(
                [*command, "--exit-with-stdin", *options],
                env=os.environ | clock,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
            )
        eventually("the cluster is up", self.is_ready)

    def is_ready(self):
        assert self.process.poll() is None, (self.root / "log").read_text()[-2000:]
        try:
            return self.get("/v1/deployments") is not None
        except OSError:
            return False

    def stop(self):
        if self.process:
            self.process.stdin.close()
            self.process.wait(60)

    def get(self, path):
        with HTTP.open(self.url + path, timeout=60) as response:
            return json.load(response)

    def run(self, *arguments, table=None):
        text = "" if table is None else table.to_csv(index=False)
        command = [self.program, "--cluster", self.url, *arguments]
        result = subprocess.run(command, input=text, capture_output=True, text=True, timeout=180)
        assert result.returncode == 0, f"{arguments}: {result.stderr}"
        return result.stdout

    def now(self):
        return datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(days=self.day)

    def serving(self, name):
        return self.get(f"/v1/deployments/{name}")["serving"]

    def runs(self, workflow):
        return self.get(f"/v1/runs?workflow={workflow}&limit=100")["items"]

    def alerts(self, name):
        return {alert["name"] for alert in self.get("/v1/health")["alerts"] if alert["subject"] == name}

    def is_idle(self):
        for workflow in self.get("/v1/workflows")["items"]:
            states = self.get(f"/v1/workflows/{workflow['name']}/triggers")["items"]
            if any(state["phase"] == "due" for state in states):
                return False
        return not any(flow["running"] + flow["queued"] for flow in self.get("/v1/workflows")["items"])


def sample(name, day, count=CUSTOMERS):
    rows = pd.DataFrame(RNG.normal(size=(count, 3)).round(4), columns=FEATURES)
    if name == "spend":
        return rows.assign(y=(3 * rows.a - 2 * rows.b + RNG.normal(size=count)).round(4))
    logit = 2.5 * (rows.a if day < CHANGE_DAY else -rows.c) + rows.b - 1
    return rows.assign(y=np.where(RNG.random(count) < 1 / (1 + np.exp(-logit)), "leaves", "stays"))


def loss(name, truth, predictions):
    if name == "spend":
        return metrics.root_mean_squared_error(truth, predictions["prediction"])
    return metrics.log_loss(truth == "leaves", predictions["probability_leaves"])


def predict(cluster, name):
    rows = sample(name, cluster.day).assign(id=[f"c{n}" for n in range(CUSTOMERS)])
    version = cluster.serving(name)
    scored_at = cluster.now().isoformat(timespec="seconds")
    output = cluster.run("deployment", "query", name, "-", table=rows.drop(columns="y"))
    predictions = pd.read_csv(io.StringIO(output))
    return pd.concat([rows, predictions], axis=1).assign(version=version, scored_at=scored_at)


def check_report(cluster, name, weeks):
    """Compares the report with scikit-learn, on the weeks that have their outcomes and have not expired."""
    rows = pd.concat(week for day, week in weeks.items() if DELAY_DAYS <= cluster.day - day < 30)
    report = cluster.get(f"/v1/deployments/{name}/quality")
    assert round(report["outcome_delay_ms"] / 86_400_000) == DELAY_DAYS, report["outcome_delay_ms"]
    assert report["unmatched_outcomes"] == 0
    found = {
        entry["model"]: entry for entry in report["versions"] if entry["outcomes"] and not entry["shadow"]
    }
    assert set(found) == set(rows.version), (set(found), set(rows.version))
    for version, own in rows.groupby("version"):
        expected = {"rmse" if name == "spend" else "log_loss": loss(name, own.y, own)}
        if name == "churn":
            expected["roc_auc"] = metrics.roc_auc_score(own.y == "leaves", own.probability_leaves)
            expected["recall"] = metrics.recall_score(own.y, own.prediction, pos_label="leaves")
        assert found[version]["outcomes"] == len(own)
        for metric, value in expected.items():
            np.testing.assert_allclose(found[version]["metrics"][metric], value, rtol=1e-6, err_msg=metric)


def fail_a_retraining(cluster):
    """Lets the run that the first outcomes after the change start fail on a full quota."""
    assert "DmlQualityFalling" in cluster.alerts("churn")
    cluster.run("quota", "set", "default", "--storage", "1")
    cluster.start(cluster.day)
    eventually("a run fails", lambda: any(run["state"] == "failed" for run in cluster.runs("churn-retrain")))
    cluster.run("quota", "rm", "default")


def replay(cluster):
    cluster.start(0)
    weeks = {"churn": {}, "spend": {}}
    for name, model, schedule in [("churn", "logistic", []), ("spend", "ridge", ["--every", "7d"])]:
        options = ["--target", "y", "--name", f"first-{name}", "--model", model, "--effort", "fast"]
        cluster.run("train", "-", *options, table=sample(name, 0, 2000))
        cluster.run("deploy", f"first-{name}", "--name", name, "--log-predictions", "--id-column", "id")
        cluster.run("deployment", "retrain", name, *schedule)

    for day in range(7 * WEEKS):
        answered = day - DELAY_DAYS
        if day % 7 == 0:
            cluster.start(day)
            eventually("the workflows are idle", cluster.is_idle)
            for name in weeks:
                weeks[name][day] = predict(cluster, name)
            served = {name: weeks[name][day] for name in weeks}
            print(
                day, *(f"{rows.version[0]} {loss(name, rows.y, rows):.3f}" for name, rows in served.items())
            )
        elif answered in weeks["churn"]:
            # Without slots for steps, no trigger fires before the quota is set.
            cluster.start(day, *(["--step-slots", "0"] if answered == CHANGE_DAY else []))
            for name in weeks:
                outcomes = weeks[name][answered][["id", "scored_at", "y"]]
                cluster.run("deployment", "outcomes", name, "-", "--time", "scored_at", table=outcomes)
                check_report(cluster, name, weeks[name])
            if answered == CHANGE_DAY:
                fail_a_retraining(cluster)
            # The triggers are evaluated at the start, which spares the test the wait for their next poll.
            elif not cluster.is_idle():
                cluster.start(day)
            eventually("the workflows are idle", cluster.is_idle)

    losses = {name: {day: loss(name, rows.y, rows) for day, rows in weeks[name].items()} for name in weeks}
    assert losses["churn"][CHANGE_DAY] > 0.9
    for day in range(0, 7 * WEEKS, 7):
        # The noise alone gives an RMSE of 1 and a log loss of 0.39.
        assert losses["spend"][day] < 1.15, day
        if not CHANGE_DAY <= day <= CHANGE_DAY + 2 * DELAY_DAYS + 7:
            assert losses["churn"][day] < 0.5, day
    assert weeks["churn"][CHANGE_DAY].version[0] == "churn@1"
    decisions = [cluster.get(f"/v1/runs/{run['id']}") for run in cluster.runs("spend-review")]
    assert any(run["steps"]["review"]["outputs"]["decision"] == "rolled_back" for run in decisions)
    assert cluster.alerts("churn") == cluster.alerts("spend") == set()

    # The outcomes of the last weeks never arrive.
    cluster.start(7 * WEEKS + 13)
    assert "DmlOutcomesMissing" in cluster.alerts("churn")


def check_uneven_delays(cluster):
    """Customers who leave are known at once, and the others after 20 days. Only the first batch is fair."""
    start = cluster.day
    cluster.run("deploy", "first-churn", "--name", "uneven", "--log-predictions", "--id-column", "id")
    options = ["--target", "y", "--name", "other", "--model", "logistic", "--effort", "fast"]
    cluster.run("train", "-", *options, table=sample("churn", 0))
    cluster.run("deploy", "other", "--name", "uneven", "--shadow")

    def add(rows, label):
        outcomes = rows.loc[rows.y == label, ["id", "scored_at", "y"]]
        cluster.run("deployment", "outcomes", "uneven", "-", "--time", "scored_at", table=outcomes)

    first = predict(cluster, "uneven")
    add(first, "leaves")
    eventually("the shadow has answered", lambda: cluster.get("/v1/deployments/uneven/comparison")["pairs"])
    cluster.start(start + DELAY_DAYS)
    add(predict(cluster, "uneven"), "leaves")
    add(first, "stays")

    def compared():
        comparison = cluster.get("/v1/deployments/uneven/comparison")
        return comparison["pairs"] == 2 * CUSTOMERS and comparison

    assert eventually("the shadow has answered", compared)["outcomes"] == CUSTOMERS
    cluster.run("deployment", "log", "uneven", "--view", "training", "--known-labels", "--dataset", "fair")
    assert cluster.get("/v1/datasets/fair")["rows"] == CUSTOMERS


def main():
    cluster = Cluster(sys.argv[1], Path(sys.argv[2]))
    try:
        replay(cluster)
        check_uneven_delays(cluster)
    finally:
        cluster.stop()


if __name__ == "__main__":
    main()
