"""Writes a TF-IDF classifier, some rows and scikit-learn's predictions for them to a directory."""

import pathlib
import sys

from skl2onnx import to_onnx
from skl2onnx.common.data_types import StringTensorType
from sklearn.feature_extraction.text import TfidfVectorizer
from sklearn.linear_model import LogisticRegression
from sklearn.pipeline import make_pipeline

out = pathlib.Path(sys.argv[1])
texts = ["great", "отлично", "broken", "плохо"]
model = make_pipeline(TfidfVectorizer(), LogisticRegression()).fit(texts, ["good", "good", "bad", "bad"])
graph = to_onnx(
    model,
    initial_types=[("review", StringTensorType([None, 1]))],
    options={TfidfVectorizer: {"separators": [" "]}},
)
assert any(node.op_type == "StringNormalizer" for node in graph.graph.node)
(out / "model.onnx").write_bytes(graph.SerializeToString())

# These match the vocabulary only if the locale can change their case.
rows = [text.upper() for text in texts]
(out / "rows.csv").write_text("\n".join(["review", *rows, ""]), encoding="utf-8")
(out / "expected.csv").write_text("\n".join(["prediction", *model.predict(rows), ""]))
