"""Previews of how a file is read."""

import pathlib

import dml
import pytest


def test_the_options_of_a_preview_give_the_same_dataset(remote: dml.Cluster, tmp_path: pathlib.Path) -> None:
    path = tmp_path / "previewed.csv"
    path.write_text("<b>Report\n\nname;price\na;1,5\nb;2,5\nc;4,5\n")
    preview = remote.preview(path, type={"name": "category"})
    assert [line["role"] for line in preview.lines] == ["above", "above", "header", "row", "row", "row"]
    assert [column["type"] for column in preview.columns] == ["text", "float"]
    assert "3  header  name" in repr(preview) and "&lt;b&gt;Report" in preview._repr_html_()
    assert not list(remote.datasets("previewed"))

    with pytest.warns(dml.DMLWarning):
        detected = remote.upload(path, type={"name": "category"})
    assert remote.upload(path, **preview.options).id == detected.id


def test_an_invalid_table_has_lines_and_an_error(remote: dml.Cluster) -> None:
    preview = remote.preview(b"x,y\n1,2\n3,4\n5,6,7,8\n9,10\n11,12\n")
    assert preview.lines[3]["cells"] == ["5", "6", "7", "8"]
    assert preview.error is not None and "`skip_rows`" in preview.error and preview.error in repr(preview)
