"""Lets threadpoolctl limit the threads of the extension module, as it does those of BLAS and OpenMP."""

from __future__ import annotations

import contextlib
import os

_CORES = os.cpu_count() or 1
_limit = 0


def default_threads() -> int:
    """Returns the current limit, or 0 if there is none."""
    return _limit


# Custom controllers need threadpoolctl 3.2.
with contextlib.suppress(ImportError):
    from threadpoolctl import LibController, register

    class _Controller(LibController):
        user_api = internal_api = "dml"
        filename_prefixes = ("_native.abi3", "_native.pyd")
        check_symbols = ("PyInit__native",)

        def get_num_threads(self) -> int:
            return _limit or _CORES

        def set_num_threads(self, num_threads: int) -> None:
            global _limit
            _limit = num_threads if 0 < num_threads < _CORES else 0

        def get_version(self) -> None:
            return None

    register(_Controller)
