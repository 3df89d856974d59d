"""A LightGBM model behind FastAPI, in its fastest usual form: no data frame, and no thread pool."""

import lightgbm
import numpy as np
from fastapi import FastAPI
from pydantic import BaseModel

app = FastAPI()
booster = lightgbm.Booster(model_file="lightgbm.txt")
features = booster.feature_name()


class Rows(BaseModel):
    rows: list[dict[str, float]]


class Predictions(BaseModel):
    predictions: list[float]


@app.post("/predict")
async def predict(body: Rows) -> Predictions:
    matrix = np.array([[row[name] for name in features] for row in body.rows])
    return Predictions(predictions=np.asarray(booster.predict(matrix, num_threads=1)).tolist())
