"""Detection of data files of Delta Lake, Hudi and Iceberg tables, whose log tells which rows are current."""

from __future__ import annotations

import os
import pathlib

from ._notes import warn


def warn_of_table_log(file: str | os.PathLike[str]) -> None:
    """Issues the warning `table-log` if a file is inside such a table."""
    path = pathlib.Path(os.path.realpath(file))
    for child, table in zip((path, *path.parents), path.parents, strict=False):
        is_iceberg = child.name == "data" and any(table.glob("metadata/*.metadata.json"))
        if is_iceberg or os.path.isdir(table / "_delta_log") or os.path.isdir(table / ".hoodie"):
            message = (
                f"the file is part of a Delta Lake, Hudi or Iceberg table ({table}), "
                "so it may hold deleted rows: export the table as Parquet"
            )
            warn([{"code": "table-log", "warning": True, "message": message}])
            return
