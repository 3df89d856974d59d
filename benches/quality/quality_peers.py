"""Trains the other libraries on a table of the quality benchmark."""

import importlib
import importlib.metadata
import tempfile
from pathlib import Path

import pandas as pd
from quality_results import Result, loss_on_test_rows, stopwatch
from quality_tables import Table, read

# CatBoost's default is 1,000. It raises its learning rate to match a smaller number.
CATBOOST_ITERATIONS = 300
# The most categories that scikit-learn's boosting accepts in a column.
SKLEARN_CATEGORIES = 255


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
        from lightgbm import LGBMClassifier, LGBMRegressor

        model = (LGBMRegressor if is_regression else LGBMClassifier)(random_state=0, n_jobs=1, verbose=-1)
    elif library == "catboost":
        from catboost import CatBoostClassifier, CatBoostRegressor

        for name in categorical:
            features[name] = features[name].cat.codes
        model = (CatBoostRegressor if is_regression else CatBoostClassifier)(
            iterations=CATBOOST_ITERATIONS,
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

    with stopwatch() as duration:
        model.fit(features.head(len(train)), train[table.target].to_numpy())
    test_features = features.tail(len(test))
    if is_regression:
        predictions = pd.DataFrame(model.predict(test_features))
    else:
        predictions = pd.DataFrame(model.predict_proba(test_features), columns=model.classes_)
    loss = loss_on_test_rows(table, directory, predictions)
    return Result(loss, duration.wall_seconds, duration.cpu_seconds, importlib.metadata.version(library))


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
