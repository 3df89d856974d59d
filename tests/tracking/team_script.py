"""A script as a team has it, which knows nothing of DML. It writes its predictions to a JSON file."""

import json
import logging
import sys

import lightgbm
import mlflow
import numpy as np
import optuna
import xgboost
from mlflow.models import infer_signature
from sklearn.datasets import load_diabetes
from sklearn.linear_model import Ridge
from sklearn.model_selection import train_test_split
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import FunctionTransformer, StandardScaler

logging.getLogger("mlflow").setLevel(logging.WARNING)
rows, target = load_diabetes(return_X_y=True, as_frame=True)
train, test, train_target, test_target = train_test_split(rows, target, random_state=0)
client = mlflow.MlflowClient()
mlflow.set_experiment("diabetes")

# Inferring the requirements starts another interpreter for each model.
mlflow.models.infer_pip_requirements = lambda *_, **__: []


def publish(name, flavor, model, **options):
    signature = infer_signature(test, model.predict(test))
    flavor.log_model(
        model, "final", signature=signature, registered_model_name=name, pip_requirements=[], **options
    )
    version = client.search_model_versions(f"name = '{name}'")[0]
    client.set_registered_model_alias(name, "champion", version.version)
    loaded = mlflow.pyfunc.load_model(f"models:/{name}@champion")
    # MLflow copies the frame, and its layout in memory affects the last bit of a sum.
    np.testing.assert_allclose(loaded.predict(test), model.predict(test), rtol=1e-14)
    return loaded.predict(test).tolist()


def objective(trial):
    with mlflow.start_run(nested=True, run_name=f"trial-{trial.number}"):
        alpha = trial.suggest_float("alpha", 0.01, 100, log=True)
        error = float(np.abs(Ridge(alpha).fit(train, train_target).predict(test) - test_target).mean())
        mlflow.log_params(trial.params)
        mlflow.log_metric("mae", error)
        return error


with mlflow.start_run(run_name="search") as search:
    study = optuna.create_study(sampler=optuna.samplers.TPESampler(seed=0))
    study.optimize(objective, n_trials=4)
    mlflow.log_dict(study.best_params, "reports/best.json")

for flavor in (mlflow.sklearn, mlflow.lightgbm, mlflow.xgboost):
    flavor.autolog()
predictions = {}
with mlflow.start_run(run_name="pipeline"):
    pipeline = make_pipeline(FunctionTransformer(np.log1p), StandardScaler(), Ridge(**study.best_params))
    pipeline.fit(train, train_target)
    predictions["pipeline"] = publish(
        "pipeline", mlflow.sklearn, pipeline, serialization_format="cloudpickle"
    )
with mlflow.start_run(run_name="lightgbm"):
    valid = [lightgbm.Dataset(test, test_target)]
    booster = lightgbm.train({"verbose": -1}, lightgbm.Dataset(train, train_target), 12, valid_sets=valid)
    predictions["lightgbm"] = publish("lightgbm", mlflow.lightgbm, booster)
with mlflow.start_run(run_name="xgboost"):
    regressor = xgboost.XGBRegressor(n_estimators=12, max_depth=3)
    regressor.fit(train, train_target, eval_set=[(test, test_target)], verbose=False)
    predictions["xgboost"] = publish("xgboost", mlflow.xgboost, regressor)

children = f"tags.mlflow.parentRunId = '{search.info.run_id}'"
trials = mlflow.search_runs(filter_string=children, order_by=["metrics.mae"])
assert len(trials) == 4 and trials["metrics.mae"][0] == study.best_value
assert mlflow.artifacts.load_dict(f"runs:/{search.info.run_id}/reports/best.json") == study.best_params
test.to_parquet("test.parquet", index=False)
with open(sys.argv[1], "w") as result:
    json.dump(predictions, result)
