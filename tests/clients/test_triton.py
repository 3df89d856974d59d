"""`tritonclient[http]`, unchanged."""

import ssl

import numpy as np
import pytest
import requests
from numpy.testing import assert_allclose, assert_array_equal
from tritonclient.http import InferenceServerClient, InferInput, InferRequestedOutput
from tritonclient.utils import InferenceServerException, np_to_triton_dtype, triton_to_np_dtype


@pytest.fixture
def client(server):
    with InferenceServerClient(server.address) as client:
        yield client


def tensor(name, array, **options):
    datatype = np_to_triton_dtype(array.dtype)
    return InferInput(name, list(array.shape), datatype).set_data_from_numpy(array, **options)


def columns(frame, **options):
    return [tensor(name, frame[name].to_numpy(), **options) for name in frame]


def strings(array):
    return array.astype(str).tolist()


def test_health_and_metadata(client, penguins):
    assert client.is_server_live() and client.is_server_ready()
    assert "binary_tensor_data" in client.get_server_metadata()["extensions"]
    assert client.is_model_ready("species") and client.is_model_ready("species", "1")
    assert not client.is_model_ready("species", "2") and not client.is_model_ready("absent")

    metadata = client.get_model_metadata("species")
    assert metadata["versions"] == ["1"]
    assert metadata["classes"] == ["Adelie", "Chinstrap", "Gentoo"]
    assert [spec["name"] for spec in metadata["inputs"]] == list(penguins)
    assert metadata["outputs"] == [
        {"name": "prediction", "datatype": "BYTES", "shape": [-1]},
        {"name": "probabilities", "datatype": "FP64", "shape": [-1, 3]},
    ]
    config = client.get_model_config("linear", "1")
    assert config["input"] == [{"name": "X", "data_type": "TYPE_FP32", "dims": [-1, 4]}]


@pytest.mark.parametrize("options", [{}, {"binary_data": False}], ids=["default", "json"])
def test_classifier_with_text_and_missing_values(server, client, penguins, options):
    labels, probabilities = server.predict("species", penguins)
    result = client.infer("species", columns(penguins, **options))
    assert strings(result.as_numpy("prediction")) == labels
    assert_array_equal(result.as_numpy("probabilities"), probabilities)


@pytest.mark.parametrize("name", ["species", "exported"])
def test_inputs_built_from_metadata(server, client, penguins, name):
    metadata = client.get_model_metadata(name)
    frame = penguins.dropna()
    inputs = []
    for spec in metadata["inputs"]:
        column = frame[spec["name"]].to_numpy(triton_to_np_dtype(spec["datatype"]))
        inputs.append(tensor(spec["name"], column.reshape(spec["shape"])))
    result = client.infer(name, inputs)
    labels, probabilities = server.predict("species", frame)
    label_output, probability_output = (spec["name"] for spec in metadata["outputs"])
    assert strings(result.as_numpy(label_output).ravel()) == labels
    assert_allclose(result.as_numpy(probability_output), probabilities, atol=1e-6)


def test_regressor(server, client, houses):
    prices, _ = server.predict("price", houses)
    as_columns = [tensor(name, houses[[name]].to_numpy()) for name in reversed(houses.columns)]
    for inputs in (as_columns, [tensor("rows", houses.to_numpy(object))]):
        assert client.infer("price", inputs).as_numpy("prediction").tolist() == prices


@pytest.mark.parametrize("dtype", [np.float32, np.float64])
def test_matrix_and_integer_labels(server, client, measurements, dtype):
    matrix = measurements.astype(dtype)
    labels, _ = server.predict("year", matrix.astype(np.float64))
    predicted = client.infer("year", [tensor("input-0", matrix.to_numpy())]).as_numpy("prediction")
    assert predicted.dtype == np.int64
    assert predicted.tolist() == [int(label) for label in labels]


def test_requested_outputs_id_and_version(server, client, penguins):
    labels, probabilities = server.predict("species", penguins)
    outputs = [InferRequestedOutput("probabilities", binary_data=False), InferRequestedOutput("prediction")]
    result = client.infer("species", columns(penguins), "1", outputs, request_id="r-7", priority=1)
    response = result.get_response()
    assert (response["id"], response["model_name"], response["model_version"]) == ("r-7", "species", "1")
    assert ["data" in output for output in response["outputs"]] == [True, False]
    assert strings(result.as_numpy("prediction")) == labels
    assert_array_equal(result.as_numpy("probabilities"), probabilities)

    top = client.infer(
        "species", columns(penguins), outputs=[InferRequestedOutput("probabilities", class_count=2)]
    )
    assert top.as_numpy("prediction") is None
    assert top.as_numpy("probabilities").shape == (len(penguins), 2)
    scores, _, names = zip(
        *(row[0].decode().split(":") for row in top.as_numpy("probabilities")), strict=True
    )
    assert list(names) == labels
    assert_allclose(np.array(scores, float), probabilities.max(axis=1), atol=1e-6)


@pytest.mark.parametrize("algorithm", ["gzip", "deflate"])
@pytest.mark.parametrize("binary", [True, False])
def test_compression(server, client, penguins, algorithm, binary):
    result = client.infer(
        "species",
        columns(penguins, binary_data=binary),
        outputs=[InferRequestedOutput("probabilities", binary_data=binary)],
        request_compression_algorithm=algorithm,
        response_compression_algorithm=algorithm,
    )
    assert_array_equal(result.as_numpy("probabilities"), server.predict("species", penguins)[1])


def test_imported_model_matches_onnxruntime(client, linear_reference):
    matrix, labels, probabilities = linear_reference
    pending = [client.async_infer("linear", [tensor("X", matrix, binary_data=b)]) for b in (True, False)]
    for result in (request.get_result() for request in pending):
        assert_array_equal(result.as_numpy("output_label"), labels)
        assert_array_equal(result.as_numpy("output_probability"), probabilities)


def test_image_model_takes_files_or_pixels(client, images):
    files = client.infer("colors", [tensor("pixels", np.array(images, object))])
    assert files.as_numpy("scores").argmax(axis=1).tolist() == [2, 0]
    pixels = np.random.default_rng(0).random((5, 3, 8, 8), np.float32)
    scores = client.infer("colors", [tensor("pixels", pixels)]).as_numpy("scores")
    assert_allclose(scores, pixels.mean(axis=(2, 3)), rtol=1e-5)


@pytest.mark.parametrize(
    ("name", "input_name", "array", "status", "message"),
    [
        ("absent", "X", np.ones((1, 4)), "404", "absent"),
        ("year", "X", np.ones((1, 3)), "422", "[N, 4]"),
        ("year", "X", np.ones((1, 4), np.float16), "422", "FP16"),
        ("linear", "X", np.ones((1, 4)), "422", "FP32"),
        ("linear", "X", np.ones((1, 5), np.float32), "422", "[1, 5]"),
        ("linear", "Y", np.ones((1, 4), np.float32), "422", "'Y'"),
        ("colors", "pixels", np.array([b"not an image"], object), "422", "image"),
    ],
)
def test_errors_reach_the_user(client, name, input_name, array, status, message):
    with pytest.raises(InferenceServerException) as raised:
        client.infer(name, [tensor(input_name, array)])
    assert raised.value.status() == status
    assert message in raised.value.message() and raised.value.debug_details() is None


def test_tls_with_a_read_token(server, tls_server, measurements):
    secure, ca, token = tls_server

    def context():
        return ssl.create_default_context(cafile=ca)

    inputs = columns(measurements)
    with InferenceServerClient(secure.address, ssl=True, ssl_context_factory=context) as client:
        assert client.is_server_live() and client.is_server_ready()
        with pytest.raises(InferenceServerException, match=r"^\[401\] authentication required"):
            client.infer("year", inputs)
        headers = {"Authorization": f"Bearer {token}"}
        assert client.get_server_metadata(headers) and client.is_model_ready("year", headers=headers)
        for describe in (client.get_model_metadata, client.get_model_config):
            assert describe("year", "1", headers=headers)["name"] == "year"
        result = client.infer("year", inputs, headers=headers)
    assert_array_equal(result.as_numpy("probabilities"), server.predict("year", measurements)[1])


def test_ready_and_serving_without_db_nodes(separate_nodes, houses):
    worker, db = separate_nodes
    prices, _ = worker.predict("price", houses)
    db.kill()
    db.wait()
    assert requests.get(f"{worker.url}/readyz").status_code == 503
    with InferenceServerClient(worker.address) as client:
        assert client.is_server_ready() and client.is_model_ready("price")
        assert client.infer("price", columns(houses)).as_numpy("prediction").tolist() == prices
