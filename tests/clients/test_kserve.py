"""KServe's `InferenceRESTClient`, unchanged."""

import asyncio
import base64
import io
import ssl

import httpx
import numpy as np
import pandas as pd
import pytest
from kserve import InferenceRESTClient, InferInput, InferRequest, RESTConfig
from kserve.protocol.infer_type import RequestedOutput
from kserve.utils.numpy_codec import from_np_dtype
from numpy.testing import assert_array_equal


def call(method, *arguments, verify=True, protocol="v2", **options):
    async def run():
        async with InferenceRESTClient(RESTConfig(protocol=protocol, verify=verify)) as client:
            return await getattr(client, method)(*arguments, **options)

    return asyncio.run(run())


def infer(server, name, arrays, binary=False, **options):
    inputs = [InferInput(key, list(array.shape), from_np_dtype(array.dtype)) for key, array in arrays.items()]
    for tensor, array in zip(inputs, arrays.values(), strict=True):
        tensor.set_data_from_numpy(array, binary_data=binary)
    request = InferRequest(name, inputs, request_id="r-1", parameters={"binary_data_output": binary})
    response = call("infer", server.url, request, name, **options)
    assert (response.id, response.model_name) == ("r-1", name)
    return {output.name: output.as_numpy() for output in response.outputs}


def columns(frame):
    return {name: frame[name].to_numpy() for name in frame}


def test_health(server):
    assert call("is_server_live", server.url) is True
    assert call("is_server_ready", server.url) is True
    assert call("is_model_ready", server.url, "species") is True
    assert call("is_model_ready", server.url, "absent") is False


@pytest.mark.parametrize("binary", [False, True])
def test_own_models(server, penguins, houses, binary):
    labels, probabilities = server.predict("species", penguins)
    outputs = infer(server, "species", columns(penguins), binary)
    assert outputs["prediction"].tolist() == labels
    assert_array_equal(outputs["probabilities"], probabilities)

    prices, _ = server.predict("price", houses)
    assert infer(server, "price", columns(houses), binary)["prediction"].tolist() == prices


@pytest.mark.parametrize("binary", [False, True])
def test_imported_model_matches_onnxruntime(server, linear_reference, binary):
    matrix, labels, probabilities = linear_reference
    outputs = infer(server, "linear", {"X": matrix}, binary)
    assert_array_equal(outputs["output_label"], labels)
    assert_array_equal(outputs["output_probability"], probabilities)


def test_nested_data_and_requested_output(server, measurements):
    tensor = InferInput("input-0", list(measurements.shape), "FP64", data=measurements.to_numpy().tolist())
    request = InferRequest("year", [tensor], request_outputs=[RequestedOutput("prediction")])
    [output] = call("infer", server.url, request, "year").outputs
    assert output.data == [int(label) for label in server.predict("year", measurements)[0]]


def test_base64_images(server, images):
    encoded = np.array([base64.b64encode(image) for image in images], object)
    assert infer(server, "colors", {"pixels": encoded})["scores"].argmax(axis=1).tolist() == [2, 0]


def test_errors_reach_the_user(server, penguins):
    with pytest.raises(httpx.HTTPStatusError, match="island") as raised:
        infer(server, "species", columns(penguins.drop(columns="island")))
    assert raised.value.response.json()["code"] == "missing-column"


def test_tls_with_a_read_token(server, tls_server, measurements):
    secure, ca, token = tls_server
    verify = ssl.create_default_context(cafile=ca)
    with pytest.raises(httpx.HTTPStatusError, match="authentication required"):
        infer(secure, "year", columns(measurements), verify=verify)
    headers = {"authorization": f"Bearer {token}"}
    outputs = infer(secure, "year", columns(measurements), verify=verify, headers=headers)
    assert_array_equal(outputs["probabilities"], server.predict("year", measurements)[1])


def predict_v1(url, name, instances, **options):
    return call("infer", url, {"instances": instances}, name, protocol="v1", **options)["predictions"]


def test_v1_health_and_list(server):
    url = f"{server.url}/kserve"
    assert call("is_server_live", url, protocol="v1") is True
    assert call("is_model_ready", url, "species", protocol="v1") is True
    with pytest.raises(httpx.HTTPStatusError, match="404"):
        call("is_model_ready", url, "absent", protocol="v1")
    assert {"species", "linear"} <= set(httpx.get(f"{url}/v1/models").json()["models"])


@pytest.mark.parametrize("prefix", ["", "/kserve"])
def test_v1_instances(server, penguins, prefix):
    url = server.url + prefix
    labels, _ = server.predict("species", penguins)
    records = penguins.to_dict("records")
    frames = [penguins[:5].to_dict("list"), penguins[5:].to_dict("list")]
    for instances in [records, [records], frames, penguins.to_numpy().tolist()]:
        assert predict_v1(url, "species", instances) == labels
    with pytest.raises(httpx.HTTPStatusError, match="island"):
        predict_v1(url, "species", [penguins.drop(columns="island").to_dict("list")])
    with pytest.raises(httpx.HTTPStatusError, match="explain=true"):
        call("explain", url, "species", {"instances": records}, protocol="v1")


def test_v1_imported_model(server, linear_reference):
    matrix, labels, _ = linear_reference
    assert_array_equal(predict_v1(server.url, "linear", matrix.tolist()), labels)
    outputs = predict_v1(server.url, "linear", [{"X": row} for row in matrix.tolist()])
    assert_array_equal([output["output_label"] for output in outputs], labels)


def test_v1_predictions_are_logged(server, houses):
    server.dml("deploy", "price", "--name", "logged-v1", "--log-predictions")
    prices = predict_v1(server.url, "logged-v1", houses[:3].to_dict("records"))
    log = pd.read_csv(io.StringIO(httpx.get(f"{server.url}/v1/deployments/logged-v1/log?format=csv").text))
    assert log["prediction"].tolist() == pytest.approx(prices)


def test_v1_with_a_token(tls_server, measurements):
    secure, ca, token = tls_server
    url = f"{secure.url}/kserve"
    rows = measurements.to_numpy().tolist()
    verify = ssl.create_default_context(cafile=ca)
    with pytest.raises(httpx.HTTPStatusError, match="authentication required"):
        predict_v1(url, "year", rows, verify=verify)
    options = {"verify": verify, "headers": {"authorization": f"Bearer {token}"}}
    assert len(predict_v1(url, "year", rows, **options)) == len(rows)
    assert httpx.get(f"{url}/v1/models", **options).json() == {"models": ["year"]}
