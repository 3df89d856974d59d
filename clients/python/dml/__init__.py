"""The client of DML, a leaderless machine-learning cluster. See :func:`connect`, :func:`local` and :class:`Cluster`."""

from ._api import OperationFailed
from ._cluster import Cluster, Model
from ._deployments import Deployment, Task
from ._display import LazyListing, Listing, Plot
from ._files import File
from ._forecast import Backtest, Forecast
from ._http import NoAnswer, Problem
from ._leaderboard import Leaderboard
from ._loaded_model import LoadedModel, load
from ._local import LocalCluster, connect, local
from ._monitoring import PredictionLog, Quality, VersionComparison
from ._notes import DMLWarning
from ._preview import Preview
from ._program import ProgramError
from ._registry import ModelVersion, RegisteredModel
from ._resources import Dataset, Prediction, Study, Training, TrainingFailed
from ._runs import AppliedWorkflow, Run
from .workflow import Workflow

__all__ = [
    "AppliedWorkflow",
    "Backtest",
    "Cluster",
    "DMLWarning",
    "Dataset",
    "Deployment",
    "File",
    "Forecast",
    "LazyListing",
    "Leaderboard",
    "Listing",
    "LoadedModel",
    "LocalCluster",
    "Model",
    "ModelVersion",
    "NoAnswer",
    "OperationFailed",
    "Plot",
    "Prediction",
    "PredictionLog",
    "Preview",
    "Problem",
    "ProgramError",
    "Quality",
    "RegisteredModel",
    "Run",
    "Study",
    "Task",
    "Training",
    "TrainingFailed",
    "VersionComparison",
    "Workflow",
    "connect",
    "load",
    "local",
]
__version__ = "0.6.0"
