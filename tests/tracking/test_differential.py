"""Sends seeded random calls to DML and to a real `mlflow server`, and compares the answers.

`DML_FIRST` and `DML_SEEDS` select the seeds. docs/reference/tracking.md lists the intended differences, and
`test_the_intended_differences` shows those that a call can have. The other calls avoid them.
"""

import json
import os
import random
import re
import sys
from collections import Counter

import pytest
import requests
from server import Server
from servers import tracking_server

FIRST = int(os.environ.get("DML_FIRST", 0))
SEEDS = range(FIRST, FIRST + int(os.environ.get("DML_SEEDS", 4)))
CALLS = 400

KEYS = ["a", "b", "val loss", "x.y/z", "größe"]
BAD_KEYS = ["a$", "../a", "a//b", "/a", "k" * 251]
TEXTS = ["", "1", "10", "9", "Abc", "abc", "a_c", "a%c", "ñ", "x y"]
NUMBERS = [0, 1, -1.5, 0.1, 2, 1e-9, 1e12, "NaN"]
PATTERNS = ["%", "a%", "%c", "a_c", "A%", "%b%", "_", "1%"]
TIMES = ["start_time", "attributes.end_time", "attr.created"]
VIEWS = ["ACTIVE_ONLY", "DELETED_ONLY", "ALL"]
PATHS = ["a.txt", "d/b.bin", "d/e/ñ 1.txt", "d/e/empty"]

# The fields that hold the server's clock, or that only one server has.
IGNORED = {
    "creation_time",
    "last_update_time",
    "creation_timestamp_ms",
    "last_updated_timestamp_ms",
    "workspace",
}
IGNORED |= {"creation_timestamp", "last_updated_timestamp", "deployment_job_id", "deployment_job_state"}
IGNORED |= {"model_params", "model_metrics"}

# The lists whose order MLflow leaves open.
UNORDERED = {
    "tags",
    "params",
    "metrics",
    "dataset_inputs",
    "model_inputs",
    "model_outputs",
    "aliases",
    "files",
}
UNORDERED |= {"latest_versions"}


class Side:
    """One server, whose IDs are replaced by names such as `<run3>` in both directions."""

    def __init__(self, url):
        self.url = url
        self.http = requests.Session()
        self.ids = {}

    def fill(self, text):
        return re.sub(
            r"<\w+>", lambda name: self.ids.get(name[0], "9" * (9 if "exp" in name[0] else 32)), text
        )

    def call(self, method, route, fields, creates=None):
        fields = json.loads(self.fill(json.dumps(fields)))
        body = {"params": fields} if method == "GET" else {"json": fields}
        if method == "PUT":
            body = {"data": fields["content"].encode()}
        prefix = "mlflow-artifacts" if route.startswith("artifacts/<") or route == "artifacts" else "mlflow"
        response = self.http.request(method, f"{self.url}/api/2.0/{prefix}/{self.fill(route)}", **body)
        if not response.ok:
            return {"status": response.status_code, "error": response.json()["error_code"]}
        if method == "GET" and route.startswith("artifacts/<"):
            return {"content": response.content}
        answer = response.json()
        if creates:
            field = {"exp": "experiment_id", "run": "run_id", "mod": "model_id"}[creates[1:4]]
            self.ids[creates] = re.search(rf'"{field}": "([^"]+)"', json.dumps(answer))[1]
        token = answer.pop("next_page_token", None)
        answer = self.normalize(answer, is_top=True)
        return (
            answer | {"next": self.call(method, route, fields | {"page_token": token})} if token else answer
        )

    def normalize(self, value, name="", is_top=False):
        if isinstance(value, dict):
            # The order of a history is defined.
            fields = {
                key: self.normalize(item, "" if is_top and key == "metrics" else key)
                for key, item in value.items()
            }
            if "current_stage" in value:
                # MLflow leaves out a version's user, and in a list its aliases.
                fields.pop("user_id", None)
                fields["aliases"] = fields.get("aliases", []) if name == "model_version" else []
            if "is_dir" in value:
                fields.setdefault("file_size", 0)
            return {
                key: item for key, item in fields.items() if key not in IGNORED and item not in ("", [], {})
            }
        if isinstance(value, list):
            items = [self.normalize(item) for item in value]
            return (
                sorted(items, key=lambda item: json.dumps(item, sort_keys=True))
                if name in UNORDERED
                else items
            )
        if isinstance(value, str):
            for alias, real in self.ids.items():
                if not alias.startswith("<exp"):
                    value = value.replace(real, alias)
                elif name == "experiment_id" and value == real:
                    value = alias
                else:
                    value = re.sub(f"^mlflow-artifacts:/{real}(?=/|$)", alias, value)
        return value


class Calls:
    """Generates one seed's calls: the method, the route, the fields and the name of what is created."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.pick = self.random.choice
        self.seed = seed
        self.created = {"exp": [], "run": [], "mod": []}
        self.parents = {}
        self.names = iter(range(10**6))
        self.times = iter(self.random.sample(range(10**6), 10**4))
        self.deleted = set()

    def some(self, kind):
        return (
            self.pick(self.created[kind])
            if self.created[kind] and self.random.random() < 0.97
            else f"<{kind}none>"
        )

    def new(self, kind):
        return f"<{kind}{next(self.names)}>"

    def key(self):
        return self.pick(KEYS if self.random.random() < 0.97 else BAD_KEYS)

    def pairs(self, most=3):
        keys = self.random.sample(KEYS, self.random.randint(0, most))
        return [{"key": key, "value": self.pick(TEXTS)} for key in keys]

    def point(self):
        value = self.pick(NUMBERS)
        # MLflow leaves the order of zero and NaN open.
        timestamp = self.pick([1, 2, 3])
        return {
            "key": self.key(),
            "value": value,
            "timestamp": 2 * timestamp + (value == "NaN"),
            "step": self.pick([-1, 0, 1]),
        }

    def field(self, groups):
        key = self.pick(KEYS)
        return self.pick(groups) + "." + (key if key in "ab" else self.pick(["`{}`", '"{}"']).format(key))

    def text_test(self, nulls=True):
        tests = [f"= '{self.pick(TEXTS)}'", f"!= '{self.pick(TEXTS)}'"]
        tests += [f"{self.pick(['LIKE', 'ILIKE', 'like'])} '{self.pick(PATTERNS)}'"]
        return self.pick(tests + ["IS NULL", "IS NOT NULL"] * nulls)

    def comparison(self, numbers):
        return f"{self.pick(['=', '!=', '<', '<=', '>', '>='])} {self.pick(numbers)}"

    def condition(self):
        conditions = [
            f"{self.field(['metrics', 'metric'])} {self.comparison([0, 1, -1.5, 0.1, '1e-9'])}",
            f"{self.field(['params', 'param', 'tags', 'tag'])} {self.text_test()}",
            f"{self.pick(TIMES)} {self.comparison([5, 500_000])}",
            f"attributes.status {self.pick(['=', '!='])} '{self.pick(['RUNNING', 'FINISHED'])}'",
            f"run_name {self.text_test(nulls=False)}",
            f"run_id {self.pick(['IN', 'NOT IN'])} ('{self.some('run')}', '{self.some('run')}')",
            f"datasets.{self.pick(['name', 'context'])} {self.text_test(nulls=False)}",
        ]
        invalid = [
            "metrics.a = 'x'",
            "params.a > '1'",
            "params.a = 1",
            "x.a = '1'",
            "nothing = '1'",
            "metrics.a",
        ]
        invalid += ["tags.a = '1' OR tags.b = '1'", "metrics.a LIKE '1'", "tags.a IN ('1')", "params.a = 'x"]
        return self.pick(conditions[:2] * 2 + conditions if self.random.random() < 0.95 else invalid)

    def direction(self):
        return self.pick(["", " ASC", " DESC", " desc"])

    def experiment_call(self):
        experiment = {"experiment_id": self.some("exp")}
        name = f"{self.seed}-{self.pick(TEXTS)}"
        search = {
            "filter": f"name LIKE '{self.seed}-%'",
            "view_type": self.pick(VIEWS),
            "max_results": self.pick([2, 50]),
        }
        search["filter"] += self.pick(
            ["", f" AND {self.field(['tags'])} {self.text_test()}", " AND name ILIKE '%C'"]
        )
        return self.pick(
            [
                ("POST", "experiments/create", {"name": name, "tags": self.pairs()}, self.new("exp")),
                ("GET", "experiments/get", experiment),
                ("GET", "experiments/get-by-name", {"experiment_name": name}),
                ("POST", "experiments/search", search | {"order_by": ["name" + self.direction()]}),
                (
                    "POST",
                    "experiments/set-experiment-tag",
                    experiment | {"key": self.key(), "value": self.pick(TEXTS)},
                ),
                ("POST", "experiments/delete-experiment-tag", experiment | {"key": self.pick(KEYS)}),
                ("POST", "experiments/delete", experiment),
                *[("POST", "experiments/restore", experiment)] * 3,
                *[("POST", "experiments/update", experiment | {"new_name": name})]
                * (experiment["experiment_id"] not in self.deleted),
            ]
        )

    def new_run(self):
        fields = {"experiment_id": self.some("exp"), "start_time": next(self.times), "user_id": "ana"}
        return (
            "POST",
            "runs/create",
            fields | {"run_name": self.pick(TEXTS[1:]), "tags": self.pairs()},
            self.new("run"),
        )

    def run_call(self):
        run = {"run_id": self.some("run")}
        pair = {"key": self.key(), "value": self.pick(TEXTS)}
        batch = {"metrics": [self.point() for _ in range(4)], "params": self.pairs(1), "tags": self.pairs()}
        update = self.pick(
            [{"status": "FINISHED", "end_time": self.pick([1, 9])}, {"run_name": self.pick(TEXTS)}]
        )
        dataset = {"name": self.pick(TEXTS[1:]), "digest": "d", "source_type": "local", "source": "{}"}
        used = {"dataset": dataset, "tags": [{"key": "mlflow.data.context", "value": self.pick(TEXTS[1:])}]}
        history = {"metric_key": self.pick(KEYS), "max_results": self.pick([2, 100])}
        return self.pick(
            [
                ("GET", "runs/get", run),
                ("POST", "runs/update", run | update),
                ("POST", "runs/log-metric", run | self.point()),
                ("POST", "runs/log-parameter", run | pair),
                ("POST", "runs/set-tag", run | pair),
                ("POST", "runs/set-tag", run | {"key": "mlflow.runName", "value": self.pick(TEXTS[1:])}),
                ("POST", "runs/delete-tag", run | {"key": self.pick(KEYS)}),
                *[("POST", "runs/log-batch", run | batch)] * 3,
                ("POST", "runs/log-inputs", run | {"datasets": [used]}),
                *[("GET", "metrics/get-history", run | history)] * (run["run_id"] != "<runnone>"),
                ("POST", "runs/delete", run),
                *[("POST", "runs/restore", run)] * 2,
            ]
        )

    def search(self):
        fields = [
            self.field(["metrics"]),
            self.field(["params", "tags"]),
            "attributes.end_time",
            "attributes.run_name",
        ]
        search = {
            "experiment_ids": self.created["exp"][: self.pick([1, 9, 9])],
            "filter": " AND ".join(self.condition() for _ in range(self.pick([0, 1, 1, 1, 2]))),
            "order_by": [
                field + self.direction() for field in self.random.sample(fields, self.pick([0, 1, 2]))
            ],
            "run_view_type": self.pick(VIEWS + ["ALL"]),
            "max_results": self.pick([3, 1000, 1000, 1000, 50_001]),
        }
        return "POST", "runs/search", search

    def artifact_call(self):
        run = self.pick(self.created["run"])
        root = f"{self.parents[run]}/{run}/artifacts"
        path = self.pick(PATHS)
        content = "" if path.endswith("empty") else self.pick(TEXTS)
        directory = self.pick(["d", "d/e", "missing"])
        return self.pick(
            [
                *[("PUT", f"artifacts/{root}/{path}", {"content": content})] * 3,
                ("GET", f"artifacts/{root}/{path}", {}),
                ("GET", "artifacts", {"path": f"{root}/{directory}"}),
                ("GET", "artifacts/list", {"run_id": run}),
                ("GET", "artifacts/list", {"run_id": run, "path": directory}),
                ("DELETE", f"artifacts/{root}/d", {}),
            ]
        )

    def model_call(self):
        model = self.some("mod")
        route = f"logged-models/{model}"
        new = {
            "experiment_id": self.some("exp"),
            "name": f"m{next(self.names)}",
            "source_run_id": self.some("run"),
        }
        condition = self.pick(
            [f"params.a {self.text_test(False)}", f"tags.b {self.text_test(False)}", "status = 'READY'"]
        )
        search = {
            "experiment_ids": self.created["exp"],
            "filter": self.pick(["", condition]),
            "max_results": 3,
        }
        order = [{"field_name": "name", "ascending": self.pick([True, False])}]
        # If a deleted model changes while its experiment is deleted too, MLflow restores both together.
        may_change = self.parents.get(model) not in self.deleted
        return self.pick(
            [
                (
                    "POST",
                    "logged-models",
                    new | {"params": self.pairs(), "tags": self.pairs()},
                    self.new("mod"),
                ),
                ("GET", route, {}),
                ("POST", "logged-models/search", search | {"order_by": order}),
                *[("PATCH", route, {"model_id": model, "status": "LOGGED_MODEL_READY"})] * may_change,
                *[("DELETE", route, {})] * (self.random.random() < 0.3 and may_change),
            ]
        )

    def next(self):
        if not self.created["exp"]:
            return "POST", "experiments/create", {"name": f"{self.seed}-first"}, self.new("exp")
        if len(self.created["run"]) < 4:
            return self.new_run()
        groups = [
            self.experiment_call,
            self.new_run,
            self.run_call,
            self.search,
            self.artifact_call,
            self.model_call,
        ]
        return self.random.choices(groups, [3, 1, 12, 6, 2, 2])[0]()

    def note_success(self, route, fields, creates):
        if creates:
            self.created[creates[1:4]].append(creates)
            self.parents[creates] = fields.get("experiment_id")
        elif route == "experiments/delete":
            self.deleted.add(fields["experiment_id"])
        elif route == "experiments/restore":
            self.deleted.discard(fields["experiment_id"])


@pytest.fixture(scope="module")
def urls(tmp_path_factory):
    with tracking_server(tmp_path_factory.mktemp("theirs"), "--workers", "1") as theirs:
        with Server(tmp_path_factory.mktemp("ours")) as ours:
            yield ours.url, theirs


@pytest.mark.parametrize("seed", SEEDS)
def test_random_calls_get_mlflows_answers(urls, seed):
    ours, theirs = map(Side, urls)
    calls = Calls(seed)
    outcomes = Counter()
    for number in range(CALLS):
        method, route, fields, *creates = calls.next()
        expected = theirs.call(method, route, fields, *creates)
        assert ours.call(method, route, fields, *creates) == expected, (
            f"call {number}: {method} {route} {fields}"
        )
        outcomes["error" if "error" in expected else "found" if expected.get("runs") else "other"] += 1
        if "error" not in expected:
            calls.note_success(route, fields, *creates or [None])
    assert outcomes["found"] > 10 and 10 < outcomes["error"] < CALLS * 0.6, outcomes


@pytest.mark.parametrize("seed", SEEDS[:2])
def test_random_calls_to_the_registry_get_mlflows_answers(urls, seed):
    ours, theirs = sides = list(map(Side, urls))
    for side in sides:
        side.call("POST", "experiments/create", {"name": f"registry {seed}"}, "<exp0>")
        side.call("POST", "runs/create", {"experiment_id": "<exp0>"}, "<run0>")
        manifest = "flavors:\n  python_function:\n    loader_module: mlflow.sklearn\n"
        side.call("PUT", "artifacts/<exp0>/<run0>/artifacts/model/MLmodel", {"content": manifest})
    pick = random.Random(seed).choice
    versions = 0
    for number in range(CALLS // 2):
        model = {"name": f"r{seed}-{pick('aab')}"}
        version = model | {"version": pick("1123")}
        tag = {"key": pick("xy"), "value": pick(TEXTS[1:])}
        alias = {"alias": pick(["champion", "challenger"])}
        stage = {"stage": pick(["Staging", "production"]), "archive_existing_versions": pick([True, False])}
        condition = f"name LIKE 'r{seed}-%'" + pick(["", " AND tags.x = '1'", " AND tags.y != '1'"])
        method, route, fields = pick(
            [
                ("POST", "registered-models/create", model | {"tags": [tag], "description": pick(TEXTS)}),
                ("GET", "registered-models/get", model),
                ("PATCH", "registered-models/update", model | {"description": pick(TEXTS[1:])}),
                ("POST", "registered-models/set-tag", model | tag),
                ("DELETE", "registered-models/delete-tag", model | {"key": tag["key"]}),
                (
                    "GET",
                    "registered-models/search",
                    {"filter": condition, "order_by": ["name DESC"], "max_results": 1},
                ),
                ("POST", "registered-models/get-latest-versions", model | {"stages": ["Production"]}),
                ("POST", "registered-models/alias", version | alias),
                ("GET", "registered-models/alias", model | alias),
                ("DELETE", "registered-models/alias", model | alias),
                *[
                    (
                        "POST",
                        "model-versions/create",
                        model | {"source": "runs:/<run0>/model", "run_id": "<run0>"},
                    )
                ]
                * 2,
                ("GET", "model-versions/get", version),
                ("PATCH", "model-versions/update", version | {"description": pick(TEXTS[1:])}),
                ("POST", "model-versions/set-tag", version | tag),
                ("POST", "model-versions/transition-stage", version | stage),
                (
                    "GET",
                    "model-versions/search",
                    {"filter": condition, "order_by": ["name", "version_number DESC"]},
                ),
                ("DELETE", "model-versions/delete", model | {"version": "2"}),
            ]
        )
        expected = theirs.call(method, route, fields)
        assert ours.call(method, route, fields) == expected, f"call {number}: {method} {route} {fields}"
        versions += "model_version" in expected
    assert versions > 10


def test_the_intended_differences(urls):
    answers = []
    for side in map(Side, urls):
        side.call("POST", "runs/create", {"experiment_id": "0"}, "<run0>")
        run = {"run_id": "<run0>"}
        side.call("POST", "runs/log-metric", run | {"key": "m", "value": "Infinity", "timestamp": 1})
        side.call("POST", "runs/log-parameter", run | {"key": "p", "value": "x" * 7000})
        data = side.call("GET", "runs/get", run)["run"]["data"]
        experiments = side.call(
            "POST", "experiments/search", {"filter": "name LIKE 'DML%'", "max_results": 9}
        )
        answers.append((data["metrics"][0]["value"], len(data["params"][0]["value"]), len(experiments)))
    assert answers == [("Infinity", 7000, 1), (sys.float_info.max, 6000, 0)]
