"""The time of `dml forecast` beside statsforecast's AutoETS, and its growth with the number of series.

Needs numpy, pandas and statsforecast. The series are synthetic: daily, with a trend, a week and noise.
"""

import argparse
import os
import subprocess
import tempfile
import time
from pathlib import Path

import numpy as np
import pandas as pd

DAYS = 1095
HORIZON = 28


def make_series(count: int) -> pd.DataFrame:
    random = np.random.default_rng(0)
    day = np.arange(DAYS)
    level = random.uniform(5, 200, (count, 1)) * (1 + random.uniform(-0.3, 1, (count, 1)) * day / DAYS)
    values = random.poisson(level * random.uniform(0.6, 1.4, (count, 7))[:, day % 7])
    dates = np.tile(pd.date_range("2023-01-01", periods=DAYS), count)
    return pd.DataFrame({"unique_id": np.repeat(np.arange(count), DAYS), "ds": dates, "y": values.ravel()})


def run_dml(program: Path, table: pd.DataFrame) -> tuple[float, float]:
    """Returns the CPU seconds and the peak MiB of the whole command, from a file to a file."""
    with tempfile.TemporaryDirectory() as directory:
        table.to_parquet(Path(directory, "history.parquet"))
        options = f"--target y --time ds --series unique_id --horizon {HORIZON} --interval 0.8 -o out.csv"
        command = [str(program), "--data", "data", "forecast", "history.parquet", *options.split()]
        # A child of this process would inherit its peak memory.
        timed = ["/usr/bin/time", "--format", "%U %S %M", "--output", "usage", *command]
        subprocess.run(timed, cwd=directory, check=True, stdout=subprocess.DEVNULL)
        user, system, kibibytes = map(float, Path(directory, "usage").read_text().split())
    return user + system, kibibytes / 1024


def run_ets(table: pd.DataFrame) -> float:
    os.environ["OMP_NUM_THREADS"] = "1"
    from statsforecast import StatsForecast
    from statsforecast.models import AutoETS

    started = time.process_time()
    StatsForecast([AutoETS(season_length=7)], freq="D").forecast(df=table, h=HORIZON, level=[80])
    return time.process_time() - started


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dml", type=Path, help="the program")
    parser.add_argument("--series", type=int, nargs="+", default=[300, 3000, 30_000])
    parser.add_argument("--peer-series", type=int, default=300, help="the most series that AutoETS gets")
    options = parser.parse_args()
    print("| Series | CPU time | Peak memory | AutoETS |\n|---:|---:|---:|---:|")
    for count in options.series:
        table = make_series(count)
        seconds, memory = run_dml(options.dml.resolve(), table)
        peer = f"{run_ets(table):.0f} s" if count <= options.peer_series else ""
        print(f"| {count:,} | {seconds:.1f} s | {memory:.0f} MiB | {peer} |", flush=True)


if __name__ == "__main__":
    main()
