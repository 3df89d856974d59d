"""ONNX graphs that are built without an exporter."""

import json

import numpy as np
from huggingface_hub import hf_hub_download
from onnx import TensorProto, helper, numpy_helper
from safetensors.numpy import load_file

FLOAT = TensorProto.FLOAT
RESNET = "timm/resnet18.a1_in1k"

node = helper.make_node
value = helper.make_tensor_value_info


def model(nodes, inputs, outputs, constants=None):
    weights = [numpy_helper.from_array(np.asarray(array), name) for name, array in (constants or {}).items()]
    graph = helper.make_graph(nodes, "graph", inputs, outputs, weights)
    return helper.make_model(graph, ir_version=8, opset_imports=[helper.make_opsetid("", 17)])


def identity(shape, element=FLOAT):
    return model([node("Identity", ["x"], ["y"])], [value("x", element, shape)], [value("y", element, shape)])


def linear(batch, weights):
    inputs = [value("x", FLOAT, [batch, weights.shape[0]])]
    outputs = [value("y", FLOAT, [batch, weights.shape[1]])]
    return model([node("MatMul", ["x", "w"], ["y"])], inputs, outputs, {"w": weights})


def loop():
    """Returns its input after as many iterations as the input says."""
    body = helper.make_graph(
        [node("Identity", ["again"], ["again_out"]), node("Identity", ["state"], ["state_out"])],
        "body",
        [
            value("i", TensorProto.INT64, []),
            value("again", TensorProto.BOOL, []),
            value("state", FLOAT, None),
        ],
        [value("again_out", TensorProto.BOOL, []), value("state_out", FLOAT, None)],
    )
    nodes = [
        node("ReduceMax", ["x"], ["largest"], keepdims=0),
        node("Cast", ["largest"], ["count"], to=TensorProto.INT64),
        node("Loop", ["count", "true", "x"], ["y"], body=body),
    ]
    return model(nodes, [value("x", FLOAT, [None, 1])], [value("y", FLOAT, [None, 1])], {"true": True})


def ones():
    """Returns as many ones as its input says."""
    one = numpy_helper.from_array(np.ones(1, np.float32))
    nodes = [node("ConstantOfShape", ["x"], ["y"], value=one)]
    return model(nodes, [value("x", TensorProto.INT64, [1])], [value("y", FLOAT, [None])])


def resnet18():
    """Returns the pretrained ResNet-18 of timm, and its declaration."""
    weights = load_file(hf_hub_download(RESNET, "model.safetensors"))
    with open(hf_hub_download(RESNET, "config.json")) as file:
        config = json.load(file)["pretrained_cfg"]
    nodes = []

    def add(operator, *inputs, **attributes):
        nodes.append(node(operator, inputs, [f"value{len(nodes)}"], **attributes))
        return nodes[-1].output[0]

    def convolution(x, name, norm, stride=1):
        padding = weights[f"{name}.weight"].shape[-1] // 2
        x = add("Conv", x, f"{name}.weight", strides=[stride] * 2, pads=[padding] * 4)
        parts = ["weight", "bias", "running_mean", "running_var"]
        return add("BatchNormalization", x, *(f"{norm}.{part}" for part in parts))

    x = add("Relu", convolution("pixels", "conv1", "bn1", stride=2))
    x = add("MaxPool", x, kernel_shape=[3, 3], strides=[2, 2], pads=[1] * 4)
    for block in (f"layer{layer}.{index}" for layer in range(1, 5) for index in range(2)):
        stride = 2 if f"{block}.downsample.0.weight" in weights else 1
        y = add("Relu", convolution(x, f"{block}.conv1", f"{block}.bn1", stride))
        y = convolution(y, f"{block}.conv2", f"{block}.bn2")
        if stride == 2:
            x = convolution(x, f"{block}.downsample.0", f"{block}.downsample.1", stride)
        x = add("Relu", add("Add", x, y))
    x = add("Flatten", add("GlobalAveragePool", x))
    nodes.append(node("Gemm", [x, "fc.weight", "fc.bias"], ["logits"], transB=1))

    used = {name: array for name, array in weights.items() if not name.endswith("num_batches_tracked")}
    inputs = [value("pixels", FLOAT, [None, 3, 224, 224])]
    image = {key: config[key] for key in ["interpolation", "mean", "std"]}
    spec = {"image": image | {"resize": int(224 / config["crop_pct"])}, "softmax": True}
    return model(nodes, inputs, [value("logits", FLOAT, [None, 1000])], used), spec
