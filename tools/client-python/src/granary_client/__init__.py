"""Call Granary grains from Python.

`Client` blocks, and `AsyncClient` is the same for asyncio. `python -m granary_client.generate` writes typed classes for
the deployed grain types, which work with both.
"""

from ._async import AsyncClient, AsyncIndex, AsyncListStream, AsyncStream, AsyncTask
from ._errors import Committed, GapError, GranaryError, GuestError
from ._sync import Client, Index, ListStream, Stream, Task
from ._values import Count, Event, Found, Lookup, Missing, Options, Page, TaskStatus, Wait

__all__ = [
    "AsyncClient",
    "AsyncIndex",
    "AsyncListStream",
    "AsyncStream",
    "AsyncTask",
    "Client",
    "Committed",
    "Count",
    "Event",
    "Found",
    "GapError",
    "GranaryError",
    "GuestError",
    "Index",
    "ListStream",
    "Lookup",
    "Missing",
    "Options",
    "Page",
    "Stream",
    "Task",
    "TaskStatus",
    "Wait",
]
