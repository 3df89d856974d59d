"""Progress bars, tables and plots, in a terminal and in a real Jupyter kernel."""

import os
import pathlib
import pty
import select
import subprocess
import sys

import nbclient
import nbformat

SLOW_RUN = """
flow = dml.Workflow("slow")

@flow.step
def nap():
    import time
    time.sleep(3)

nap()
finished = cluster.workflows.run(flow).wait()
"""

CELLS = {
    "import dml; cluster = dml.local()": None,
    "data = cluster.upload([{'<b>': n % 7, 'y': n % 7 * .3} for n in range(60)]); data": "<td>&lt;b&gt;</td>",
    "data.rows()": "<th>&lt;b&gt;</th>",
    "training = cluster.train(data, 'y', 'decision_tree').wait(); training": "<th>rmse</th>",
    "training.best": "Feature importance",
    "training.best.plot()": "<svg",
    "study = cluster.tune(data, 'y', 'ridge', trials=3).wait(); study": "<th>score</th>",
    "study.plot()": "<svg",
    "cluster.deployments.deploy('d', training).wait()": "<td>d@1</td>",
    "cluster.registry.list()": "<td>d</td>",
    SLOW_RUN + "finished": "<td>nap</td>",
}


def test_resources_render_in_a_notebook():
    notebook = nbformat.v4.new_notebook(cells=[nbformat.v4.new_code_cell(source) for source in CELLS])
    client = nbclient.NotebookClient(notebook, timeout=300)
    updates = []
    process = client.process_message

    def record(message, *rest):
        updates.append(message["content"].get("data", {}).get("text/html", ""))
        return process(message, *rest)

    client.process_message = record
    client.execute()
    for cell, expected in zip(notebook.cells[1:], list(CELLS.values())[1:], strict=True):
        shown = cell.outputs[-1].data
        assert expected in shown.get("text/html", shown.get("image/svg+xml", "")), cell.source
    assert any("<progress" in update and "nap: running" in update for update in updates)


def test_the_example_notebook(tmp_path, monkeypatch):
    notebook = nbformat.read(pathlib.Path(__file__).parents[3] / "examples/houses.ipynb", as_version=4)
    nbformat.validate(notebook)
    cells = [cell for cell in notebook.cells if cell.cell_type == "code"]
    assert not any(cell.outputs or cell.execution_count for cell in cells), "clear the outputs"
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", os.path.dirname(os.environ["DML_PROGRAM"]), prepend=os.pathsep)
    nbclient.NotebookClient(notebook, timeout=300).execute()
    shown = str([cell.outputs for cell in cells])
    for expected in ("<td>baseline</td>", "Feature importance", "<svg", "contribution_lotsize", "prices@1"):
        assert expected in shown


def test_a_bar_is_drawn_in_a_terminal_only(tmp_path):
    script = tmp_path / "script.py"
    script.write_text(f"import dml\ncluster = dml.local()\n{SLOW_RUN}")
    assert subprocess.run([sys.executable, script], check=True, capture_output=True).stderr == b""
    reader, terminal = pty.openpty()
    with subprocess.Popen([sys.executable, script], stderr=terminal) as process:
        drawn = b""
        while b"nap: running" not in drawn and process.poll() is None:
            if select.select([reader], [], [], 0.1)[0]:
                drawn += os.read(reader, 4096)
    os.close(terminal)
    os.close(reader)
    assert b"[----" in drawn and b"nap: running" in drawn
