"""Image classifiers see the pixels that Pillow would give them, and give the outputs of onnxruntime."""

import base64
import io
import json
import struct
import zlib
from pathlib import Path

import graphs
import numpy as np
import pytest
import sklearn.datasets
from numpy.testing import assert_allclose, assert_array_equal
from onnx import TensorProto
from PIL import Image
from server import assert_problem, reference

PHOTOS = {
    path.stem: path.read_bytes() for path in Path(sklearn.datasets.__file__).parent.glob("images/*.jpg")
}
CLASSES = [f"class {index}" for index in range(1000)]
DAISY = 985


def encode(image, format="PNG", **options):
    file = io.BytesIO()
    image.save(file, format, **options)
    return file.getvalue()


def decode(file):
    return Image.open(io.BytesIO(file))


def resize_and_crop(image, shorter, height, width, interpolation):
    """Applies torchvision's Resize and CenterCrop."""
    size = [side * shorter // min(image.size) for side in image.size]
    left = round((size[0] - width) / 2)
    top = round((size[1] - height) / 2)
    resized = image.resize(size, Image.Resampling[interpolation.upper()])
    return np.asarray(resized.crop((left, top, left + width, top + height)))


def send_files(server, name, files):
    """Sends image files as a binary BYTES tensor."""
    data = b"".join(struct.pack("<I", len(file)) + file for file in files)
    tensor = {
        "name": "x",
        "shape": [len(files)],
        "datatype": "BYTES",
        "parameters": {"binary_data_size": len(data)},
    }
    header = json.dumps({"inputs": [tensor]}).encode()
    headers = {"inference-header-content-length": str(len(header))}
    return server.post(f"/v2/models/{name}/infer", header + data, headers=headers)


def outputs_for(server, name, files):
    response = send_files(server, name, files)
    assert response.ok, response.text
    [output] = response.json()["outputs"]
    return np.reshape(output["data"], output["shape"])


def png_bomb(side):
    """Returns a valid, black, one-bit PNG file of side × side pixels."""

    def chunk(kind, data):
        return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))

    pixels = zlib.compress(bytes((side // 8 + 1) * side), 9)
    header = struct.pack(">IIBBBBB", side, side, 1, 0, 0, 0, 0)
    return b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR", header) + chunk(b"IDAT", pixels) + chunk(b"IEND", b"")


def jpeg_bomb():
    """Returns a small JPEG file whose header claims 30,000 × 30,000 pixels."""
    file = encode(Image.new("RGB", (8, 8)), "JPEG")
    size = file.index(b"\xff\xc0") + 5
    return file[:size] + struct.pack(">HH", 30_000, 30_000) + file[size + 4 :]


@pytest.fixture(scope="module")
def resnet(server):
    """Deploys ResNet-18, and returns a function that computes its logits in Python."""
    model, spec = graphs.resnet18()
    server.deploy("resnet", model, spec, CLASSES)
    image = spec["image"]

    def logits(files):
        crops = [
            resize_and_crop(decode(file).convert("RGB"), image["resize"], 224, 224, image["interpolation"])
            for file in files
        ]
        pixels = (np.stack(crops) / 255 - image["mean"]) / image["std"]
        return reference(model, {"pixels": pixels.transpose(0, 3, 1, 2).astype(np.float32)})["logits"]

    return logits


def softmax(logits):
    return np.exp(logits) / np.exp(logits).sum(axis=-1, keepdims=True)


def probabilities(row):
    return [row[f"probability_{name}"] for name in CLASSES]


def test_resnet_gives_the_outputs_of_onnxruntime(server, resnet):
    files = [encode(decode(photo)) for photo in PHOTOS.values()]
    expected = resnet(files)
    assert_allclose(outputs_for(server, "resnet", files), expected, atol=1e-4)

    body = {"images": [base64.b64encode(file).decode() for file in files]}
    rows = server.post("/v1/deployments/resnet/predict", body).json()["predictions"]
    assert [row["prediction"] for row in rows] == [CLASSES[best] for best in expected.argmax(axis=1)]
    assert_allclose([probabilities(row) for row in rows], softmax(expected), atol=1e-5)


def test_resnet_recognizes_a_photograph(server, resnet):
    [row] = server.post("/v1/deployments/resnet/predict", PHOTOS["flower"], "image/jpeg").json()[
        "predictions"
    ]
    # ImageNet has no dahlia, so the nearest flower is only among the likeliest classes.
    assert DAISY in np.argsort(probabilities(row))[-5:]
    # JPEG decoders round differently.
    assert_allclose(probabilities(row), softmax(resnet([PHOTOS["flower"]]))[0], atol=0.02)


def test_in_a_task_a_corrupt_image_fails_alone(server, resnet):
    photo = decode(PHOTOS["china"])
    files = [encode(photo.crop((20 * step, 0, 20 * step + 300, 260))) for step in range(11)]
    expected = softmax(resnet(files))
    files[9] = files[9][:1000]
    (server.directory / "photos").mkdir()
    for index, file in enumerate(files):
        (server.directory / f"photos/{index:02}.png").write_bytes(file)
    output = server.task("resnet", "photos")
    assert list(output.index[output["error"].notna()]) == [9]
    assert output["file"][9].count("09.png") == 1 and "cannot be decoded" in output["error"][9]
    assert_allclose(np.transpose(probabilities(output.drop(9))), np.delete(expected, 9, axis=0), atol=1e-5)


@pytest.mark.parametrize("interpolation", ["nearest", "bilinear", "bicubic", "lanczos"])
def test_resizing_is_identical_to_pillow(server, interpolation):
    spec = {"image": {"resize": 37, "interpolation": interpolation}}
    server.deploy(interpolation, graphs.identity([None, 32, 30, 3], TensorProto.UINT8), spec)
    random = np.random.default_rng(0)
    sizes = [(211, 307), (307, 211), (37, 37), (5, 9), (1, 1), (3, 200), (41, 38), (97, 101), (64, 65)]
    images = [Image.fromarray(random.integers(0, 256, (*size, 3), np.uint8)) for size in sizes]
    expected = [resize_and_crop(image, 37, 32, 30, interpolation) for image in images]
    assert_array_equal(outputs_for(server, interpolation, [encode(image) for image in images]), expected)


def test_channels_and_normalization(server):
    photo = decode(PHOTOS["flower"]).resize((90, 60))
    spec = {"image": {"channels": "bgr", "scale": 1, "mean": [104, 117, 123], "std": [2]}}
    server.deploy("bgr", graphs.identity([1, 3, 16, 24]), spec)
    pixels = np.asarray(photo.resize((24, 16), Image.Resampling.BILINEAR))
    expected = ((pixels[..., ::-1] - [104, 117, 123]) / 2).transpose(2, 0, 1)
    assert_array_equal(outputs_for(server, "bgr", [encode(photo)] * 2), [expected] * 2)

    server.deploy("gray", graphs.identity([None, 1, None, None]), {"image": {"resize": [16, 24]}})
    expected = np.asarray(photo.convert("L").resize((24, 16), Image.Resampling.BILINEAR)) / 255
    assert_allclose(outputs_for(server, "gray", [encode(photo)])[0, 0], expected, atol=1e-6)


@pytest.fixture(scope="module")
def pixels(server):
    server.deploy("pixels", graphs.identity([None, 48, 64, 3], TensorProto.UINT8), {"image": {}})
    return "pixels"


def test_color_modes_are_converted_as_by_pillow(server, pixels):
    photo = decode(PHOTOS["china"]).resize((64, 48))
    for mode in ["1", "L", "LA", "P", "RGBA"]:
        file = encode(photo.convert(mode))
        assert_array_equal(outputs_for(server, pixels, [file])[0], decode(file).convert("RGB"), mode)
    for mode, options in [("RGB", {}), ("RGB", {"progressive": True}), ("L", {}), ("CMYK", {})]:
        file = encode(photo.convert(mode), "JPEG", **options)
        difference = outputs_for(server, pixels, [file])[0] - np.asarray(decode(file).convert("RGB"))
        assert np.abs(difference).mean() < 1, (mode, options)


def test_bad_images_and_bombs_are_client_errors(server, pixels):
    for file, message in [
        (png_bomb(30_000), "30000 × 30000 pixels is too large"),
        (jpeg_bomb(), "30000 × 30000 pixels is too large"),
        (PHOTOS["china"][:50_000], "truncated"),
        (encode(decode(PHOTOS["china"]), "GIF"), "neither a JPEG nor a PNG"),
        (b"\x89PNG\r\n\x1a\n" + bytes(100), "cannot be decoded"),
    ]:
        response = server.post(f"/v1/deployments/{pixels}/predict", file, "image/png")
        assert_problem(response, 422, "bad-image", message)
    assert "image 10: " in send_files(server, pixels, [encode(Image.new("L", (1, 1)))] * 9 + [b"text"]).text
    assert outputs_for(server, pixels, [encode(Image.new("L", (1, 30_000)))]).shape == (1, 48, 64, 3)


@pytest.mark.parametrize("format", ["JPEG", "PNG"])
def test_a_damaged_image_never_fails_the_model(server, pixels, format):
    file = encode(decode(PHOTOS["china"]).resize((24, 16)), format)
    random = np.random.default_rng(0)
    for _ in range(100):
        damaged = bytearray(file)
        damaged[random.integers(len(file))] = random.integers(256)
        response = send_files(server, pixels, [bytes(damaged)])
        assert response.status_code < 500, response.text
