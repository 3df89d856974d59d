"""all-MiniLM-L6-v2 with its tokenizer: the normalized mean of a text's token vectors."""

import torch
from transformers import AutoModel, AutoTokenizer

tokenizer = AutoTokenizer.from_pretrained("weights")
network = AutoModel.from_pretrained("weights").eval()


@torch.inference_mode()
def predict(frame):
    tokens = tokenizer(frame["text"].tolist(), padding=True, truncation=True, return_tensors="pt")
    mask = tokens["attention_mask"].unsqueeze(-1)
    return torch.nn.functional.normalize((network(**tokens).last_hidden_state * mask).sum(1))
