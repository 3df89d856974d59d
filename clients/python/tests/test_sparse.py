"""The estimators keep a sparse matrix sparse, and give the model of the dense one."""

import pickle
import subprocess
import sys
import warnings

import dml
import lightgbm
import numpy as np
import pandas as pd
import pytest
from dml.sklearn import DMLClassifier, DMLRegressor
from scipy import sparse


def table(rows: int = 3000, columns: int = 400, seed: int = 0) -> tuple[np.ndarray, np.ndarray]:
    """Mostly zeros, with a full, a constant, an empty, a missing and a partly missing column."""
    rng = np.random.default_rng(seed)
    X = np.where(rng.random((rows, columns)) < 0.03, rng.normal(size=(rows, columns)), 0.0)
    X[:, 1] = rng.normal(5, 1, rows)
    X[:, 2] = 7
    X[:, 3] = 0
    X[:, 4] = np.nan
    X[rng.random(rows) < 0.1, 5] = np.nan
    score = np.nan_to_num(X[:, 5:], nan=1) @ rng.normal(size=columns - 5) + X[:, 1] / 3
    return X, score + rng.normal(0, 0.1, rows)


X, Y = table()
LABELS = np.array(["low", "middle", "high"])[np.digitize(Y, np.quantile(Y, [0.3, 0.8]))]
WEIGHTS = np.random.default_rng(1).choice([0, 0.5, 2.5], len(Y))


@pytest.fixture
def stays_sparse(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fails a test that makes a CSR matrix dense."""
    for cls in (sparse.csr_array, sparse.csr_matrix):
        monkeypatch.setattr(cls, "toarray", lambda *_, **__: pytest.fail("the matrix was made dense"))


@pytest.mark.parametrize(
    ("y", "params", "arguments"),
    [
        (Y, {}, {}),
        (Y > 2, {"class_weight": "balanced", "l2_regularization": 0, "min_samples_leaf": 1}, {}),
        (LABELS, {}, {"sample_weight": WEIGHTS}),
        (Y, {"objective": "quantile", "subsample": 0.6}, {"sample_weight": WEIGHTS}),
        (Y, {"max_features": 0.2, "colsample_bytree": 0.5, "max_leaves": 300, "min_samples_leaf": 2}, {}),
        (Y, {"monotone": {1: "down"}, "reg_alpha": 0.5, "shards": 2}, {}),
        (Y > 2, {"random_strength": 1.0, "gradient_sampling": 0.3}, {}),
        (Y, {"extra_trees": True, "max_depth": 4}, {}),
        (Y, {"early_stopping": True}, {}),
        (Y > 2, {"early_stopping": True}, {"groups": np.arange(len(Y)) // 10}),
    ],
)
def test_the_model_is_that_of_the_dense_matrix(stays_sparse, y, params, arguments):
    estimator = DMLRegressor if y is Y else DMLClassifier
    dense = estimator(n_estimators=12, folds=0, **params).fit(X, y, **arguments)
    model = estimator(n_estimators=12, folds=0, **params).fit(sparse.csr_array(X), y, **arguments)
    assert model.model_file_ == dense.model_file_
    rows, _ = table(301, seed=2)
    for method in ("predict", "predict_proba")[: 1 if y is Y else 2]:
        assert np.array_equal(getattr(model, method)(sparse.csr_array(rows)), getattr(dense, method)(rows))
    raw = model.predict(sparse.csr_array(rows), raw_score=True)
    assert np.array_equal(raw, dense.predict(rows, raw_score=True))


def test_a_table_of_many_chunks_and_work_units_gives_the_dense_model(stays_sparse):
    X, y = table(9000, 1200)
    dense, model = (
        DMLRegressor(n_estimators=5, folds=0, subsample=0.7).fit(rows, y) for rows in (X, sparse.csc_array(X))
    )
    assert model.model_file_ == dense.model_file_


def test_formats_types_duplicates_and_stored_zeros_make_no_difference(stays_sparse, encoding):
    counts = np.random.default_rng(3).poisson(0.1, (500, 30))
    y = counts[:, :5].sum(axis=1) > 0
    expected = DMLClassifier(n_estimators=5).fit(counts, y).model_file_
    rows, columns = np.indices(counts.shape).reshape(2, -1)
    halves = sparse.coo_array((np.tile(counts.ravel() / 2, 2), (np.tile(rows, 2), np.tile(columns, 2))))
    unsorted = sparse.csr_matrix((counts[:, ::-1].ravel(), 29 - columns, np.arange(501) * 30))
    for matrix in (halves, unsorted, sparse.csc_matrix(counts, dtype="float32"), sparse.lil_array(counts)):
        assert DMLClassifier(n_estimators=5).fit(matrix, y).model_file_ == expected
    assert unsorted.nnz == counts.size


@pytest.mark.parametrize("convert", [sparse.coo_array, np.asarray])
def test_early_stopping_by_an_eval_set_is_that_of_the_dense_matrix(stays_sparse, convert):
    def fit(training, validation):
        model = DMLClassifier(n_estimators=200, learning_rate=0.5, early_stopping_rounds=3)
        return model.fit(training, LABELS[:2000], eval_set=[(validation, LABELS[2000:])])

    dense = fit(X[:2000], X[2000:])
    model = fit(sparse.csr_array(X[:2000]), convert(X[2000:]))
    assert 1 < model.best_iteration_ < 190
    assert (model.model_file_, model.evals_result_) == (dense.model_file_, dense.evals_result_)
    assert model.best_score_ == dense.best_score_


def test_a_pickle_has_the_validation_of_the_dense_matrix():
    matrix = sparse.csr_array(X)
    dense = DMLRegressor(n_estimators=5).fit(X, Y)
    model = DMLRegressor(n_estimators=5).fit(matrix, Y)
    matrix.data[:] = 1
    model = pickle.loads(pickle.dumps(model))
    assert model.metrics_
    for name in ("metrics_", "notes_", "model_id_", "model_file_"):
        assert getattr(model, name) == getattr(dense, name)
    rows = sparse.csr_array(X[:50])
    assert np.array_equal(model.predict_interval(rows), dense.predict_interval(X[:50]))
    assert np.array_equal(model.predict(rows, pred_contrib=True), dense.predict(X[:50], pred_contrib=True))
    assert np.array_equal(dml.load(model.model_file_).predict(rows), dense.predict(X[:50]))


@pytest.mark.parametrize("weights", [None, WEIGHTS], ids=["plain", "weighted"])
def test_pickling_keeps_the_matrix_sparse(stays_sparse, encoding, weights):
    dense, model = (
        pickle.loads(pickle.dumps(DMLClassifier(n_estimators=3).fit(rows, LABELS, weights)))
        for rows in (X, sparse.csr_array(X))
    )
    assert model.metrics_ and (model.metrics_, model.model_id_) == (dense.metrics_, dense.model_id_)


def test_a_cluster_trains_the_same_model(remote):
    models = [
        DMLClassifier(n_estimators=5, cluster=cluster).fit(sparse.csr_array(X), LABELS)
        for cluster in (remote, None)
    ]
    assert models[0].model_file_ == models[1].model_file_


@pytest.mark.parametrize(
    ("params", "reason"),
    [
        ({"kind": "ridge"}, "any kind but"),
        ({"holdout": 0.3}, "a holdout"),
        ({"linear_trend": True}, "linear_trend"),
        ({"arithmetic_features": 2}, "generating features"),
        ({"early_stopping": True}, "repeated rows"),
    ],
)
def test_other_fits_make_the_matrix_dense_within_a_limit(monkeypatch, params, reason):
    rows = np.tile(X[:200, :20], (2, 1))
    y = np.tile(Y[:200], 2)
    expected = DMLRegressor(**params).fit(rows, y).predict(rows)
    matrix = sparse.csr_array(rows)
    model = DMLRegressor(**params).fit(
        matrix, y, eval_set=None if "early_stopping" in params else (matrix, y)
    )
    assert np.array_equal(model.predict(matrix), expected)
    monkeypatch.setattr("dml._sparse_frame.MAX_DENSE_CELLS", rows.size - 1)
    with pytest.raises(ValueError, match=f"{reason}.* over the limit"):
        DMLRegressor(**params).fit(matrix, y)


def test_values_outside_the_training_range_warn_and_infinities_fail(stays_sparse):
    model = DMLRegressor(n_estimators=20).fit(sparse.csr_array(X), X[:, 1])
    rows = X[:3].copy()
    rows[1, 1] = 1e6
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        model.predict(rows)
        model.predict(sparse.csr_array(rows))
    assert [each.message.code for each in caught] == ["outside-training-range"] * 2
    assert str(caught[0].message) == str(caught[1].message)
    rows[1, 1] = np.inf
    with pytest.raises(ValueError, match="infinity"):
        model.predict(sparse.csr_array(rows))
    with pytest.raises(ValueError, match="features"):
        model.predict(sparse.csr_array(X[:, 1:]))


def test_close_thresholds_cause_no_warning_about_the_training_rows(stays_sparse):
    rng = np.random.default_rng(0)
    values = np.r_[np.zeros(1500), rng.uniform(0.11, 0.12, 490), np.full(10, 0.9)]
    rows = sparse.csr_array(values[:, None])
    model = DMLRegressor(n_estimators=5, folds=0, min_samples_leaf=30).fit(rows, np.clip(values, 0.11, 0.12))
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        assert model.predict(rows)[-1] > model.predict(rows)[0]


def test_the_time_column_may_lie_beyond_its_range(remote, stays_sparse, tmp_path):
    frame = pd.DataFrame({"t": np.arange(400) + 0.5, "x": np.arange(400) % 9 + 0.5})
    frame["y"] = frame.t + 40 * frame.x
    model = remote.train(frame, "y", time="t", models=["gradient_boosting"], effort="fast").wait().best
    model.download(tmp_path / "model.dml")
    with pytest.warns(dml.DMLWarning) as caught:
        dml.load(tmp_path / "model.dml").predict(sparse.csr_array([[1e9, 1e9]]))
    assert [column for each in caught for column in each.message.columns] == ["x"]


def signed_matrix(rows: int, columns: int, per_row: int, seed: int) -> sparse.csr_array:
    """Values between -1 and 1 in random columns, with a single one in each block of columns."""
    rng = np.random.default_rng(seed)
    block = columns // per_row
    indices = (rng.integers(block, size=(rows, per_row)) + np.arange(per_row) * block).ravel()
    parts = (rng.uniform(-1, 1, len(indices)), indices, np.arange(rows + 1) * per_row)
    return sparse.csr_array(parts, shape=(rows, columns))


@pytest.mark.parametrize(("columns", "per_row"), [(12_000, 60), (2000, 10)])
@pytest.mark.parametrize("is_hit", [lambda x: x < 0, lambda x: x > 0.7], ids=["negative", "large"])
def test_values_that_the_row_sample_lacks_are_learned_as_by_lightgbm(columns, per_row, is_hit):
    rows, new_rows = (signed_matrix(40_000, columns, per_row, seed) for seed in (0, 1))
    signal, new_signal = (is_hit(each[:, :10].toarray()).sum(axis=1) for each in (rows, new_rows))
    noise = 0.5
    y = signal + np.random.default_rng(2).normal(0, noise, len(signal))
    params = {"n_estimators": 30, "learning_rate": 0.2, "num_leaves": 11, "min_child_samples": 10}
    model = DMLRegressor(**params, folds=0).fit(rows, y)
    peer = lightgbm.LGBMRegressor(**params, n_jobs=1, verbose=-1).fit(sparse.csr_matrix(rows), y)
    error = np.mean((model.predict(new_rows) - new_signal) ** 2)
    peer_error = np.mean((peer.predict(sparse.csr_matrix(new_rows)) - new_signal) ** 2)
    assert np.sqrt(error + noise**2) < 1.005 * np.sqrt(peer_error + noise**2)
    assert error < new_signal.var() / 2


@pytest.mark.parametrize(("empty_rows", "codes"), [(8, []), (100, ["copies-in-early-stopping"])])
def test_repeated_rows_do_not_prevent_early_stopping_on_a_wide_matrix(stays_sparse, empty_rows, codes):
    rows = sparse.vstack([signed_matrix(2000, 12_000, 60, 0), sparse.csr_array((empty_rows, 12_000))])
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        DMLRegressor(n_estimators=3, early_stopping=True).fit(rows, Y[: rows.shape[0]])
    assert [each.message.code for each in caught if "repeat another" in str(each.message)] == codes


LARGE = """
import pickle, resource, sys
import numpy as np
from scipy import sparse
from dml.sklearn import DMLRegressor

rng = np.random.default_rng(0)
columns = rng.integers(50_000, size=5_000_000, dtype="int32")
X = sparse.csr_array((rng.random(len(columns)), columns, np.arange(100_001) * 50), shape=(100_000, 50_000))
y = X[:, [7, 49_999]].sum(axis=1).astype(bool) * 1.0
model = DMLRegressor(n_estimators=3, learning_rate=1, n_jobs=2)
model.fit(X, y, sample_weight=rng.uniform(1, 2, len(y)), eval_set=[(X[:20_000], y[:20_000])])
model = pickle.loads(pickle.dumps(model))
assert set(np.argsort(model.feature_importances_)[-2:]) == {7, 49_999}
predicted = model.predict(X)
assert np.abs(predicted - y).mean() < y.mean() / 10
assert np.array_equal(model.predict(X[:30].toarray()), predicted[:30])
assert model.metrics_ == {} and [note["code"] for note in model.notes_] == ["not-validated"]
if sys.platform == "linux":
    # The figure of getrusage would include the parent's memory.
    print(int(open("/proc/self/status").read().split("VmHWM:")[1].split()[0]) * 1024)
else:
    print(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss)
"""


def test_five_billion_cells_need_less_than_one_gibibyte():
    setup = f"import dml._address; dml._address.DEFAULT_ADDRESS = {dml._address.DEFAULT_ADDRESS!r}"
    done = subprocess.run([sys.executable, "-c", setup + LARGE], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert int(done.stdout) < 1 << 30
