"""ResNet-18 on image files: the most probable class, and its probability."""

import io

import timm
import torch
from PIL import Image

network = timm.create_model("resnet18", checkpoint_path="weights/model.safetensors").eval()
transform = timm.data.create_transform(**timm.data.resolve_model_data_config(network))


@torch.inference_mode()
def predict(frame):
    images = [transform(Image.open(io.BytesIO(file)).convert("RGB")) for file in frame["image"]]
    probability, index = network(torch.stack(images)).softmax(1).max(1)
    return {"class": index, "probability": probability}
