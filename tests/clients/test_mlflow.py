"""MLflow's scoring client and its serializers, unchanged."""

import json

import numpy as np
import pandas as pd
import pytest
import requests
from mlflow.deployments import PredictionsResponse
from mlflow.models import convert_input_example_to_serving_input
from mlflow.pyfunc.scoring_server.client import ScoringServerClient
from mlflow.utils.proto_json_utils import NumpyEncoder, dump_input_data
from numpy.testing import assert_allclose, assert_array_equal

JSON = "application/json"

# Each function serializes a data frame to a body and its content type.
FORMS = {
    "dataframe_split": lambda frame: (dump_input_data(frame), JSON),
    "serving example": lambda frame: (convert_input_example_to_serving_input(frame), JSON),
    "dataframe_records": lambda frame: (json.dumps({"dataframe_records": frame.to_dict("records")}), JSON),
    "pandas to_json": lambda frame: (f'{{"dataframe_split": {frame.to_json(orient="split")}}}', JSON),
    "instances of objects": lambda frame: (dump_input_data(frame.to_dict("records"), "instances"), JSON),
    "instances of arrays": lambda frame: (dump_input_data(frame.to_numpy(), "instances"), JSON),
    "inputs of objects": lambda frame: (dump_input_data(frame.to_dict("records")), JSON),
    "inputs of arrays": lambda frame: (dump_input_data(frame.to_numpy()), f"{JSON}; charset=UTF-8"),
    "inputs of columns": lambda frame: (
        dump_input_data({name: frame[name].to_numpy() for name in frame}),
        JSON,
    ),
    "unnamed data frame": lambda frame: (dump_input_data(pd.DataFrame(frame.to_numpy())), JSON),
    "csv": lambda frame: (frame.to_csv(index=False), "text/csv; charset=utf-8"),
}


def client(server, name):
    host, port = server.address.split(":")
    # The client appends its routes to `http://HOST:PORT`.
    return ScoringServerClient(host, f"{port}/v1/deployments/{name}")


def post(server, name, body, content_type):
    url = f"{server.url}/v1/deployments/{name}/invocations"
    response = requests.post(url, data=body, headers={"Content-Type": content_type})
    assert response.ok, response.text
    return PredictionsResponse.from_json(response.text)["predictions"]


def test_ping_and_version(server):
    client(server, "species").wait_server_ready()
    assert server.dml("--version").split()[1] == client(server, "species").get_version()
    with pytest.raises(Exception, match="404"):
        client(server, "absent").ping()


@pytest.mark.parametrize("form", FORMS)
def test_every_form_on_own_models(server, penguins, houses, form):
    assert post(server, "species", *FORMS[form](penguins)) == server.predict("species", penguins)[0]
    assert post(server, "price", *FORMS[form](houses)) == server.predict("price", houses)[0]


@pytest.mark.parametrize("form", FORMS)
def test_every_form_on_imported_models(server, penguins, measurements, linear_reference, form):
    assert post(server, "linear", *FORMS[form](measurements.dropna())) == linear_reference[1].tolist()
    assert post(server, "exported", *FORMS[form](penguins)) == server.predict("species", penguins)[0]


def test_integer_labels_and_probabilities(server, penguins):
    labels, probabilities = server.predict("year", penguins)
    # As with a signature in MLflow, columns that are not features are ignored.
    predicted = client(server, "year").invoke(penguins)
    assert predicted == {"predictions": [int(label) for label in labels]}
    predicted = client(server, "year").invoke(penguins, params={"predict_method": "predict_proba"})
    assert predicted["classes"] == [2007, 2008, 2009]
    assert_array_equal(predicted.get_predictions("ndarray"), probabilities)


def test_named_tensors_return_every_output(server, linear_reference):
    matrix, labels, probabilities = linear_reference
    outputs = client(server, "linear").invoke({"X": matrix})["predictions"]
    assert outputs == {"output_label": labels.tolist(), "output_probability": probabilities.tolist()}
    instances = dump_input_data([{"X": row} for row in matrix], "instances")
    assert post(server, "linear", instances, JSON) == outputs


def test_images(server, images):
    frame = pd.DataFrame({"image": images})
    for body in (
        convert_input_example_to_serving_input(frame),
        json.dumps({"inputs": images}, cls=NumpyEncoder),
    ):
        assert post(server, "colors", body, JSON) == ["blue", "red"]
    pixels = np.random.default_rng(0).random((2, 3, 8, 8), np.float32)
    scores = client(server, "colors").invoke(pixels)["predictions"]["scores"]
    assert_allclose(scores, pixels.mean(axis=(2, 3)), rtol=1e-5)


def test_errors_reach_the_user(server, penguins):
    with pytest.raises(Exception, match="422.*island"):
        client(server, "species").invoke(penguins.drop(columns="island"))
    with pytest.raises(Exception, match="422.*temperature"):
        client(server, "species").invoke(penguins, params={"temperature": 0.5})
    with pytest.raises(Exception, match="422.*4 columns"):
        client(server, "linear").invoke(np.ones((2, 3)))


def test_tls_with_a_read_token(server, tls_server, measurements):
    # MLflow's client supports neither, so its users send such requests with `requests`.
    secure, ca, token = tls_server
    url = f"{secure.url}/v1/deployments/year/invocations"
    headers = {"Content-Type": JSON, "Authorization": f"Bearer {token}"}
    response = requests.post(url, data=dump_input_data(measurements), headers=headers, verify=ca)
    assert response.json() == client(server, "year").invoke(measurements)
