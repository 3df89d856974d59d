"""The validation that an estimator's `fit` has put off."""

from __future__ import annotations

import copy
import threading

from . import _notes
from ._estimator_fit import Job, Trained

SLOW_SECONDS = 1.0
"""The duration from which pickling reports that it had to validate."""

_slow_pickle_notes: list[_notes.Note] = []
"""The note that this process has issued, if any."""


class DeferredValidation:
    """A model that was fitted once, and the job that can validate it. Copies of an estimator share both."""

    def __init__(self, trained: Trained, job: Job) -> None:
        self.trained = trained
        self._state: Job | Trained = job
        self._lock = threading.RLock()

    def __deepcopy__(self, memo: dict[int, object]) -> DeferredValidation:
        return self

    def result(self) -> Trained:
        """Returns the validated model. The first call runs the job, and drops its rows."""
        with self._lock:
            if isinstance(self._state, Job):
                self._state.forget_stopped_cluster()
                self._state = self._state.validate()
            return copy.deepcopy(self._state)


def report_slow_pickle(seconds: float) -> None:
    """Warns, once in a process, if the validation for a pickle has taken noticeable time."""
    if seconds < SLOW_SECONDS or _slow_pickle_notes:
        return
    message = (
        f"pickling took {seconds:.1f} s, because it ran the cross-validation for metrics_ and intervals; "
        "to save an estimator without those, fit it with folds=0"
    )
    _slow_pickle_notes.append({"code": "slow-pickle", "warning": True, "message": message})
    _notes.warn(_slow_pickle_notes)
