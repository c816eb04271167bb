"""The options that requests take, and the values that they return."""

from dataclasses import dataclass
from typing import Any, Generic, Literal, NotRequired, TypedDict, TypeVar

T = TypeVar("T")


class Options(TypedDict, total=False):
    """The settings of one call. Times are in seconds."""

    idempotency_key: str | None
    """Replaces the random key, so that you can repeat the call later, even from another process."""
    timeout: float | None
    """The time for all attempts together. Unlike the client's timeout, it also limits the wait for a task."""
    attempt_timeout: float
    """The deadline that a host gets for one attempt, up to 60 s."""
    retry: bool
    """False sends the call at most once and adds no key, so the grain stores no reply for it."""
    read: Literal["stale", "fresh"]
    """For reads: `stale` allows the host's local replica, and `fresh` forbids a cached reply."""
    delay: float
    """For messages: how long until the method runs."""


class Lookup(TypedDict, total=False):
    """What to find in an index."""

    equals: list[Any] | tuple[Any, ...]
    """Values for the first fields of the index."""
    prefix: str | None
    """The next field, a text, starts with this."""
    gt: Any
    gte: Any
    lt: Any
    lte: Any
    order: Literal["asc", "desc"]
    limit: int | None
    """The size of a page, from 1 to 1,000, or the most rows that `all` yields. A count stops there, by default and at most at 10,000."""
    cursor: str | None
    """Continues after the page that has returned it."""
    partial: bool
    """Accepts a page or a count that may lack rows, instead of retrying and then failing with `incomplete`."""
    timeout: float
    """The seconds for all attempts at one page together."""


class Missing(TypedDict):
    """Why a page is not complete."""

    reason: str
    detail: str
    keys: NotRequired[list[str]]


@dataclass(frozen=True)
class Found(Generic[T]):
    """A grain that a lookup has found."""

    key: str
    row: T


@dataclass(frozen=True)
class Page(Generic[T]):
    """One page of a lookup. It may be short, or empty, and still have a cursor."""

    rows: list[Found[T]]
    cursor: str | None
    complete: bool
    missing: list[Missing]


@dataclass(frozen=True)
class Count:
    """How many grains a lookup finds, up to its limit. `more` says whether there are more than that."""

    count: int
    more: bool
    complete: bool
    missing: list[Missing]


@dataclass(frozen=True)
class Event(Generic[T]):
    """An event of a topic. `cursor` resumes a subscription after it, and is None for an ephemeral event."""

    data: T
    cursor: str | None


class Callee(TypedDict):
    """The grain of a call, or of a child task."""

    type: str
    key: str


class Relative(Callee):
    """A task of any grain."""

    id: str


class Wait(TypedDict):
    """Something that a task waits for."""

    kind: str
    label: NotRequired[str | None]
    callee: NotRequired[Callee]
    attempts: NotRequired[int]
    """After a failure: how many have begun."""
    error: NotRequired[str]
    next_attempt: NotRequired[str]


class TaskStatus(TypedDict):
    """A task as its host lists it."""

    id: str
    method: str
    state: Literal["queued", "running", "waiting", "paused", "completed", "failed"]
    revision: int
    steps: int
    waits: list[Wait]
    stalled_since: NotRequired[str]
    """Since when it is paused, or waits for a call or request that keeps failing."""
    group: NotRequired[str]
    parent: NotRequired[Relative]
    awaited_by: NotRequired[list[Relative]]
    args: NotRequired[dict[str, Any]]
    """By name, as of its last restart point."""
    restart: NotRequired[str]
    """Whether its restart point counts now, or why not."""
