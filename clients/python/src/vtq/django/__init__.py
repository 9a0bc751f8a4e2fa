"""A backend for `django.tasks`. Add `vtq.django` to `INSTALLED_APPS`, and use `vtq.django.Backend` in `TASKS`."""

from .. import _registry
from ._backend import Backend, adapt
from ._cancellation import raise_if_cancelled
from ._connections import close_old_connections
from ._options import TaskOptions, options

__all__ = ["Backend", "TaskOptions", "close_old_connections", "options", "raise_if_cancelled"]

_registry.adapters.append(adapt)
