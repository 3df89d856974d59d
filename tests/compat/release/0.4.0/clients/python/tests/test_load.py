"""`dml.load`: the extension module against the program, and against LightGBM."""

import concurrent.futures
import decimal
import multiprocessing
import pickle
import subprocess
import sys
import threading
import warnings

import catboost
import dml._native
import lightgbm
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from dml.sklearn import DMLRegressor

rng = np.random.default_rng(0)
X = pd.DataFrame(
    {
        "spend": np.where(rng.random(200) > 0.1, rng.random(200), np.nan),
        "visits": rng.integers(0, 9, 200),
        "plan": pd.Categorical(rng.choice(["basic", "pro", "NA", None], 200)),
        "shop": pd.Categorical(rng.choice([30, 10, 20], 200)),
        "member": rng.random(200) > 0.5,
    }
)
Y = X.spend.fillna(2) + X.visits / 4 + X.plan.cat.codes + X.shop.cat.codes + X.member
PLAIN = X.astype({"shop": str})
MATRIX = np.where(rng.random((60_000, 20)) > 0.05, rng.normal(size=(60_000, 20)), np.nan)
"""More than one chunk of rows, and more than one tile of columns."""

TABLES = {
    "numeric categories": X,
    "plain": PLAIN,
    "one row": X[:1],
    "one row of missing values": X[:1].assign(spend=None, plan=np.nan),
    "one nullable row": X[:1].assign(visits=pd.array([None], "Int64")),
    "no rows": PLAIN[:0],
    "narrow types": PLAIN.astype({"spend": "float32", "visits": "uint8"}),
    "other names and order": PLAIN.assign(extra=1).iloc[:, ::-1].rename(columns=str.upper),
    "unseen": PLAIN[:4].assign(plan=["gold", " PRO", "", None], visits=10**9),
    "infinite": PLAIN[:2].assign(spend=[np.inf, 0.5]),
    "totals": PLAIN[:3].assign(plan=["pro", "pro", "Total"]),
    "decimals and strings": PLAIN[:2].assign(spend=decimal.Decimal("0.5"), visits=["3", "$4"]),
    "index": PLAIN.set_index("visits"),
    "polars": pl.from_pandas(PLAIN),
    "batches": pa.concat_tables([pa.table(PLAIN).replace_schema_metadata()[3:]] * 2),
    "dicts": PLAIN[:3].to_dict("records"),
}


@pytest.fixture(scope="module")
def own(remote):
    return DMLRegressor(cluster=remote, keep=False, n_estimators=20).fit(X, Y).model_file_


@pytest.fixture(scope="module")
def classifier():
    return lightgbm.LGBMClassifier(n_estimators=5, n_jobs=1, verbose=-1).fit(X, Y > Y.median())


@pytest.fixture(scope="module")
def imported(classifier):
    return classifier.booster_.model_to_string().encode()


@pytest.fixture(scope="module")
def booster():
    data = lightgbm.Dataset(
        MATRIX[:1000], np.nansum(MATRIX[:1000], axis=1), feature_name=[f"c{at}" for at in range(20)]
    )
    return lightgbm.train({"verbose": -1, "num_threads": 1}, data, 10)


@pytest.fixture(scope="module")
def numeric(booster):
    return dml.load(booster.model_to_string().encode(), threads=2)


def outcome(file, table, **options):
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        columns = dml.load(file)._columns(table, **options)
    return columns, sorted(str(each.message) for each in caught if each.category is dml.DMLWarning)


def assert_same_as_program(monkeypatch, file, table, **options):
    with monkeypatch.context() as patch:
        patch.setenv("DML_PROGRAM", "absent")
        in_process = outcome(file, table, **options)
    monkeypatch.setattr("dml._loaded_model.HAS_MODULE", False)
    np.testing.assert_equal(in_process, outcome(file, table, **options))


@pytest.mark.parametrize("model", ["own", "imported"])
@pytest.mark.parametrize("table", TABLES)
def test_answers_and_warnings_are_the_programs(request, monkeypatch, model, table):
    assert_same_as_program(monkeypatch, request.getfixturevalue(model), TABLES[table])


@pytest.mark.parametrize(
    "model, options", [("own", {"interval": 0.9}), ("imported", {"threshold": 0.4, "positive": 0})]
)
def test_options_are_the_programs(request, monkeypatch, encoding, model, options):
    assert_same_as_program(monkeypatch, request.getfixturevalue(model), X[:20], explain=True, **options)


def test_a_late_infinity_restarts_the_table(monkeypatch, numeric):
    table = pd.DataFrame(MATRIX, columns=numeric.features, copy=True)
    table.iloc[-1, 0] = np.inf
    assert_same_as_program(monkeypatch, numeric.model_file_, table)


@pytest.mark.parametrize("dtype", ["float32", "float64"])
@pytest.mark.parametrize("order", ["C", "F"])
def test_a_frame_of_floats_is_read_as_a_matrix_by_name(monkeypatch, booster, numeric, dtype, order):
    monkeypatch.delattr("dml._native_rows.from_frame")
    matrix = MATRIX[:50].astype(dtype, order=order)
    table = pd.DataFrame(matrix, columns=numeric.features, copy=False)
    for rows in (table, table.iloc[:, ::-1], table.assign(extra=table.c0)):
        np.testing.assert_allclose(numeric.predict(rows), booster.predict(matrix), rtol=1e-9)


def test_an_unseen_category_warns(own):
    with pytest.warns(dml.DMLWarning, match="gold"):
        dml.load(own).predict(X[:1].assign(plan="gold"))


@pytest.mark.parametrize("has_module", [True, False])
def test_a_classifier_agrees_with_its_library(monkeypatch, tmp_path, classifier, has_module):
    monkeypatch.setattr("dml._loaded_model.HAS_MODULE", has_module)
    classifier.booster_.save_model(tmp_path / "model.txt")
    model = pickle.loads(pickle.dumps(dml.load(tmp_path / "model.txt", spec={"labels": ["false", "true"]})))
    assert (model.features, model.classes) == (list(X), [False, True])
    np.testing.assert_allclose(model.predict_proba(X), classifier.predict_proba(X), rtol=1e-9)
    np.testing.assert_array_equal(model.predict(X), classifier.predict(X), strict=True)
    assert list(model.predict_table(X[5:7]).index) == [5, 6]


@pytest.mark.parametrize(
    "values", [["007", "7", "1.0", "1"], ["NA", "None", "nan", ""], [" pro", "pro", " ?"], [7, -3, 2**60 + 1]]
)
def test_catboost_gets_categories_as_written(tmp_path, values):
    rows = pd.DataFrame({"code": values * 5, "spend": 0.5})
    fitted = catboost.CatBoostRegressor(5, one_hot_max_size=9, thread_count=1, allow_writing_files=False)
    fitted.fit(rows, list(range(len(values))) * 5, cat_features=["code"]).save_model(str(tmp_path / "m.cbm"))
    expected = fitted.predict(rows)
    assert len(set(expected)) == len(values)
    model = dml.load(tmp_path / "m.cbm")
    for table in (rows, rows.astype({"code": "category"}), rows.to_dict("records")):
        np.testing.assert_allclose(model.predict(table), expected)
        np.testing.assert_allclose(model.predict(table[:1]), expected[:1])
    rows.to_csv(tmp_path / "rows.csv", index=False)
    command = [dml._program.find(), "predict", "m.cbm", "rows.csv", "-o", "out.csv"]
    subprocess.run(command, cwd=tmp_path, env=dml._program.environment(), check=True)
    np.testing.assert_allclose(pd.read_csv(tmp_path / "out.csv")["prediction"], expected)


def test_every_layout_of_a_matrix(booster, numeric):
    layouts = [MATRIX, np.asfortranarray(MATRIX[:300]), MATRIX[:300].astype("float32"), MATRIX[:600:2, ::-1]]
    for matrix in [*layouts, MATRIX[:1], MATRIX[:2].tolist(), np.eye(20, dtype=int)]:
        np.testing.assert_allclose(numeric.predict(matrix), booster.predict(np.array(matrix)), atol=1e-12)
    assert numeric.predict(MATRIX[:0]).shape == (0,)


def test_bad_input_is_refused(own):
    with pytest.raises(dml.Problem, match="truncated"):
        dml.load(own[:-9])
    with pytest.raises(ValueError, match="threads"):
        dml.load(own, threads=-1)
    model = dml.load(own)
    with pytest.raises(dml.Problem, match="visits.*missing-column"):
        model.predict(X.drop(columns="visits"))
    with pytest.raises(dml.Problem) as caught:
        model.predict(PLAIN[:2].assign(spend=["1", "much"]))
    assert (caught.value.row, caught.value.column) == (2, "spend")
    with pytest.raises(ValueError, match=r"\(rows, 5\)"):
        model.predict(MATRIX)
    with pytest.raises(ValueError, match="no class probabilities"):
        model.predict_proba(X)
    with pytest.raises(dml.Problem, match="bad-threshold"):
        model.predict(X, threshold=0.5)


def test_threads_share_a_model(numeric):
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        parts = list(pool.map(numeric.predict, np.split(MATRIX[:4000], 40)))
    np.testing.assert_array_equal(np.concatenate(parts), numeric.predict(MATRIX[:4000]))


@pytest.mark.parametrize(
    "limit", ["os.environ['OMP_NUM_THREADS'] = '1'", "threadpoolctl.threadpool_limits(1)"]
)
def test_the_limits_of_other_libraries_apply(numeric, limit):
    script = f"""
import glob, os, sys, dml, numpy, threadpoolctl
{limit}
model = dml.load(sys.stdin.buffer.read())
model.predict(numpy.zeros((100, len(model.features))))
print(sum("dml-predict" in open(name).read() for name in glob.glob("/proc/self/task/*/comm")))
"""
    output = subprocess.check_output([sys.executable, "-c", script], input=numeric.model_file_)
    assert int(output) == 1


def test_the_gil_is_released(numeric):
    rows = dml._native_rows.directly(MATRIX, numeric.features, ())
    started = threading.Event()
    ran = []
    other = threading.Thread(target=lambda: ran.append(started.wait()))
    interval = sys.getswitchinterval()
    # The other thread can now run only if this one gives up the GIL.
    sys.setswitchinterval(1000)
    try:
        other.start()
        started.set()
        assert any(numeric._model.predict(rows, dml._loaded_model.Options(), 1) and ran for _ in range(100))
    finally:
        sys.setswitchinterval(interval)
        other.join()


def test_a_forked_process_predicts(numeric):
    expected = numeric.predict(MATRIX[:5000])
    child = multiprocessing.get_context("fork").Process(
        target=lambda: np.testing.assert_array_equal(numeric.predict(MATRIX[:5000]), expected), daemon=True
    )
    child.start()
    child.join(60)
    assert child.exitcode == 0
