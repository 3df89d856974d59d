"""DML's own route on imported models. `tests/it/inference.rs` covers it on DML's models."""

import base64

import requests
from numpy.testing import assert_allclose


def post(server, name, **options):
    return requests.post(f"{server.url}/v1/deployments/{name}/predict", **options)


def column(response, name="prediction"):
    assert response.ok, response.text
    return [row[name] for row in response.json()["predictions"]]


def test_columns_by_position(server, measurements, linear_reference):
    matrix, labels, probabilities = linear_reference
    labels = [str(label) for label in labels]
    from_csv = server.predict("linear", measurements.dropna())
    assert from_csv[0] == labels
    assert_allclose(from_csv[1], probabilities, rtol=1e-6)
    assert column(post(server, "linear", json={"rows": matrix.tolist()})) == labels

    records = measurements.dropna().reset_index(names="id").to_dict("records")
    response = post(server, "linear", json={"rows": records}, params={"keep": "id"})
    assert column(response) == labels
    assert column(response, "id") == [record["id"] for record in records]
    assert response.json()["model_version"] == response.headers["dml-model"] == "linear@1"


def test_columns_by_name(server):
    rows = {"rows": [{"island": "Biscoe", "bill_length_mm": 47.5, "flipper_length_mm": 218}]}
    imported = column(post(server, "exported", json=rows), "probability_Gentoo")
    assert_allclose(imported, column(post(server, "species", json=rows), "probability_Gentoo"), atol=1e-6)
    assert post(server, "exported", json={"rows": [{"iland": "Dream"}]}).json()["code"] == "unknown-column"


def test_images(server, images):
    png, jpeg = images
    assert column(post(server, "colors", data=png, headers={"content-type": "image/png"})) == ["blue"]
    as_csv = post(server, "colors", data=jpeg, headers={"content-type": "image/jpeg", "accept": "text/csv"})
    assert as_csv.text.splitlines()[1].startswith("red,")
    encoded = [base64.b64encode(image).decode() for image in images]
    encoded[0] = f"data:image/png;base64,{encoded[0]}"
    assert column(post(server, "colors", json={"images": encoded})) == ["blue", "red"]

    problem = post(server, "colors", json={"images": [encoded[0], "?"]}).json()
    assert (problem["status"], problem["row"]) == (422, 2)
    assert post(server, "colors", data="a\n1\n", headers={"content-type": "text/csv"}).status_code == 415
