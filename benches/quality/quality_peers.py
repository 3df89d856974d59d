"""Trains the other libraries on a table of the quality benchmark."""

import importlib
import importlib.metadata
import tempfile
from pathlib import Path

import pandas as pd
from quality_results import Result, loss_on_test_rows, stopwatch
from quality_tables import Table, read
from sklearn.model_selection import train_test_split

# How each boosting library is configured. A stored result with another description is computed again.
PROCEDURES = {
    "lightgbm": "early stopping at a rate of 0.03, then a refit",
    "catboost": "defaults",
    "scikit-learn": "defaults",
}
# The most categories that scikit-learn's boosting accepts in a column.
SKLEARN_CATEGORIES = 255


def describe(library: str) -> str:
    return f"{importlib.metadata.version(library)} ({PROCEDURES[library]})"


def has_current_result(peer: str, directory: Path) -> bool:
    """Returns whether the peer has a stored result, from today's version and procedure if it is a booster."""
    stored = Result.load(directory, peer)
    return stored is not None and (peer not in PROCEDURES or stored.description == describe(peer))


def encode(table: Table, rows: pd.DataFrame, training_rows: int) -> pd.DataFrame:
    """Returns the features for a boosting library: numbers, calendar parts and categories.

    A category's code is its rank by frequency in the first `training_rows` rows. Other values become missing.
    """
    skipped = [table.target, *table.unstructured.split(), *table.dates.split()]
    features = {}
    for name, column in rows.drop(columns=skipped).items():
        if pd.api.types.is_numeric_dtype(column) and name not in table.integer_categories.split():
            features[name] = column.astype(float)
        else:
            by_frequency = column.head(training_rows).value_counts().index
            codes = by_frequency.get_indexer(column)
            features[name] = pd.Categorical.from_codes(codes, range(len(by_frequency)))
    for name in table.dates.split():
        instants = pd.to_datetime(rows[name], utc=True)
        features[f"{name}_epoch"] = instants.map(pd.Timestamp.timestamp, na_action="ignore").astype(float)
        for part in ["year", "month", "day", "day_of_week", "hour"]:
            features[f"{name}_{part}"] = getattr(instants.dt, part).astype(float)
    return pd.DataFrame(features)


def run_booster(library: str, table: Table, directory: Path) -> Result:
    """Fits LightGBM, CatBoost or scikit-learn's histogram boosting on one thread."""
    train = read(table, directory, "train")
    test = read(table, directory, "test")
    features = encode(table, pd.concat([train, test], ignore_index=True), len(train))
    categorical = list(features.select_dtypes("category").columns)
    is_regression = table.task == "regression"

    if library == "lightgbm":
        from lightgbm import LGBMClassifier, LGBMRegressor, early_stopping

        model = (LGBMRegressor if is_regression else LGBMClassifier)(
            n_estimators=10_000, learning_rate=0.03, random_state=0, n_jobs=1, verbose=-1
        )
    elif library == "catboost":
        from catboost import CatBoostClassifier, CatBoostRegressor

        for name in categorical:
            features[name] = features[name].cat.codes
        model = (CatBoostRegressor if is_regression else CatBoostClassifier)(
            cat_features=categorical,
            thread_count=1,
            allow_writing_files=False,
            silent=True,
        )
    else:
        from sklearn.ensemble import HistGradientBoostingClassifier, HistGradientBoostingRegressor

        for name in categorical:
            features[name] = features[name].astype(float).clip(upper=SKLEARN_CATEGORIES - 1)
        estimator = HistGradientBoostingRegressor if is_regression else HistGradientBoostingClassifier
        model = estimator(random_state=0, categorical_features=categorical or None)

    x = features.head(len(train))
    y = train[table.target].to_numpy()
    with stopwatch() as duration:
        if library == "lightgbm":
            x_fit, x_held, y_fit, y_held = train_test_split(
                x, y, test_size=0.2, random_state=0, stratify=None if is_regression else y
            )
            stopping = early_stopping(100, verbose=False)
            model.fit(x_fit, y_fit, eval_set=[(x_held, y_held)], callbacks=[stopping])
            model.set_params(n_estimators=model.best_iteration_)
        model.fit(x, y)
    test_features = features.tail(len(test))
    if is_regression:
        predictions = pd.DataFrame(model.predict(test_features))
    else:
        predictions = pd.DataFrame(model.predict_proba(test_features), columns=model.classes_)
    loss = loss_on_test_rows(table, directory, predictions)
    return Result(loss, duration.wall_seconds, duration.cpu_seconds, describe(library))


def run_autogluon(table: Table, directory: Path) -> Result:
    """Fits AutoGluon's default preset to the raw file, on one thread and without a time limit."""
    from autogluon.tabular import TabularPredictor

    # AutoGluon imports these during its first fit, which would count towards that table's time.
    for module in ["lightgbm", "catboost", "xgboost", "sklearn.ensemble"]:
        importlib.import_module(module)

    is_regression = table.task == "regression"
    with tempfile.TemporaryDirectory(dir=directory) as models:
        predictor = TabularPredictor(
            label=table.target,
            problem_type=table.task,
            eval_metric="root_mean_squared_error" if is_regression else "log_loss",
            path=f"{models}/autogluon",
            verbosity=0,
        )
        with stopwatch() as duration:
            predictor.fit(read(table, directory, "train"), num_cpus=1, num_gpus=0)
        test = read(table, directory, "test").drop(columns=table.target)
        predictions = predictor.predict(test).to_frame() if is_regression else predictor.predict_proba(test)
        scores = predictor.leaderboard().set_index("model")["score_val"]

    version = importlib.metadata.version("autogluon.tabular")
    return Result(
        loss_on_test_rows(table, directory, predictions),
        duration.wall_seconds,
        duration.cpu_seconds,
        f"{version} ({', '.join(sorted(scores.index))})",
        # AutoGluon negates losses so that a higher score is better.
        reported_loss=-float(scores[predictor.model_best]),
    )
