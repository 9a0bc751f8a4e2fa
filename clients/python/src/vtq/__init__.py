"""A job queue in PostgreSQL. Define jobs with `App.job`, enqueue them on your connection, and call `App.run`."""

from . import _process_1, _process_reports  # noqa: F401
from ._app import App
from ._batches import (
    BatchOptions,
    BatchStatus,
    abatch_status,
    acancel_batch,
    acreate_batch,
    afan_out,
    aseal_batch,
    batch_status,
    cancel_batch,
    create_batch,
    fan_out,
    seal_batch,
)
from ._context import BatchSummary, Context
from ._errors import (
    AttemptError,
    ChildFailed,
    ChildFailure,
    Defer,
    EngineError,
    InvalidStep,
    LeaseLost,
    PayloadError,
    PermanentError,
    ResultError,
    RetryAfter,
    StepError,
    StepFailed,
    StepTimeout,
    Suspended,
)
from ._hooks import Failure
from ._job import DeclaredJob, Job
from ._operate import ErrorInfo, JobInfo
from ._options import Backoff, SendOptions
from ._progress import Progress
from ._queues import Metrics, ametrics, apause, aresume, metrics, pause, resume
from ._schedules import Schedule
from ._send import Message, MsgId, aenqueue_batch, enqueue_batch
from ._topics import Published, PublishOptions, apublish, publish
from ._worker import Summary, WorkerOptions

__all__ = [
    "App",
    "AttemptError",
    "Backoff",
    "BatchOptions",
    "BatchStatus",
    "BatchSummary",
    "ChildFailed",
    "ChildFailure",
    "Context",
    "DeclaredJob",
    "Defer",
    "EngineError",
    "ErrorInfo",
    "Failure",
    "InvalidStep",
    "Job",
    "JobInfo",
    "LeaseLost",
    "Message",
    "Metrics",
    "MsgId",
    "PayloadError",
    "PermanentError",
    "Progress",
    "PublishOptions",
    "Published",
    "ResultError",
    "RetryAfter",
    "Schedule",
    "SendOptions",
    "StepError",
    "StepFailed",
    "StepTimeout",
    "Summary",
    "Suspended",
    "WorkerOptions",
    "abatch_status",
    "acancel_batch",
    "acreate_batch",
    "aenqueue_batch",
    "afan_out",
    "ametrics",
    "apause",
    "apublish",
    "aresume",
    "aseal_batch",
    "batch_status",
    "cancel_batch",
    "create_batch",
    "enqueue_batch",
    "fan_out",
    "metrics",
    "pause",
    "publish",
    "resume",
    "seal_batch",
]
