"""A client of DML, the machine-learning cluster with no head. See :func:`connect`, :func:`local` and :class:`Cluster`."""

from ._cluster import Cluster, Dataset, Model, Prediction, Study, Training, TrainingFailed
from ._http import NoAnswer, Problem
from ._local import LocalCluster, connect, local
from ._program import ProgramError

__all__ = [
    "Cluster",
    "Dataset",
    "LocalCluster",
    "Model",
    "NoAnswer",
    "Prediction",
    "Problem",
    "ProgramError",
    "Study",
    "Training",
    "TrainingFailed",
    "connect",
    "local",
]
__version__ = "0.1.0"
