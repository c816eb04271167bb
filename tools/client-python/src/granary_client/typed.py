"""What generated classes are made of.

One generated class serves both clients: each of its members is a descriptor that returns a blocking or an async object,
depending on the client that the instance was created with. A method's other uses are members of the method, as in
`counter.add.send(5)`, so they collide with no name of the grain's.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, ClassVar, Concatenate, Generic, ParamSpec, Self, TypeVar, Unpack, cast, overload

from ._async import AsyncClient, AsyncIndex, AsyncStream, AsyncTask
from ._calls import Call
from ._exchange import DEFAULT_WINDOW
from ._feed import Feed
from ._sync import Client, Index, Stream, Task
from ._values import Event, Options

C = TypeVar("C", Client, AsyncClient)
P = ParamSpec("P")
R = TypeVar("R")


class Grain(Generic[C]):
    """The handle of one grain. Creating it sends nothing."""

    _type: ClassVar[str]
    _window: ClassVar[float] = DEFAULT_WINDOW

    def __init__(self, client: C, key: str) -> None:
        self._client: C = client
        self._key = key

    def __repr__(self) -> str:
        return f"<grain {self._type}/{self._key}>"


class Indexes(Generic[C]):
    """The indexes of a type. Creating it sends nothing."""

    _type: ClassVar[str]

    def __init__(self, client: C) -> None:
        self._client: C = client


@dataclass
class Args(Generic[R]):
    """A method's name and arguments on the wire. `R` is its result."""

    method: str
    values: dict[str, Any]


@dataclass(frozen=True)
class _Bound(Generic[C, P, R]):
    _grain: Grain[C]
    _prepare: Callable[Concatenate[Any, P], Args[R]]
    _options: Options
    _is_read: bool

    def with_options(self, **options: Unpack[Options]) -> Self:
        """Returns this method with other options, such as `idempotency_key`, `timeout` or a message's `delay`."""
        return replace(self, _options=self._options | options)

    def _call(self, /, *args: P.args, **kwargs: P.kwargs) -> Call:
        grain, prepared = self._grain, self._prepare(self._grain, *args, **kwargs)
        return Call(grain._type, grain._key, prepared.method, prepared.values, self._options, self._is_read, grain._window)


class _Method(_Bound[Client, P, R]):
    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        client = self._grain._client
        return cast(R, client._run(self._call(*args, **kwargs).result(client._hosts)))


class ReadMethod(_Method[P, R]):
    def watch(self, /, *args: P.args, **kwargs: P.kwargs) -> Stream[R]:
        """Yields the current value, then each change, and the current value again after a reconnection."""
        return self._grain._client._open(Feed(self._call(*args, **kwargs).watch(), lambda value, _: value))


class WriteMethod(_Method[P, R]):
    def send(self, /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Stores the call as a message, which runs exactly once. Returns when it is durable."""
        client = self._grain._client
        client._run(self._call(*args, **kwargs).send(client._hosts))


class TaskMethod(WriteMethod[P, R]):
    def start(self, /, *args: P.args, **kwargs: P.kwargs) -> Task[R]:
        """Starts the task, and does not wait for its end."""
        client = self._grain._client
        return Task(client, client._run(self._call(*args, **kwargs).start(client._hosts)))

    def attach(self, id: str) -> Task[R]:
        """Returns the handle of a task that was started earlier."""
        return self._grain._client.task(self._grain._type, self._grain._key, id)


class _AsyncMethod(_Bound[AsyncClient, P, R]):
    async def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        client = self._grain._client
        return cast(R, await client._run(self._call(*args, **kwargs).result(client._hosts)))


class AsyncReadMethod(_AsyncMethod[P, R]):
    def watch(self, /, *args: P.args, **kwargs: P.kwargs) -> AsyncStream[R]:
        """Yields the current value, then each change, and the current value again after a reconnection."""
        return AsyncStream(self._grain._client, Feed(self._call(*args, **kwargs).watch(), lambda value, _: value))


class AsyncWriteMethod(_AsyncMethod[P, R]):
    async def send(self, /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Stores the call as a message, which runs exactly once. Returns when it is durable."""
        client = self._grain._client
        await client._run(self._call(*args, **kwargs).send(client._hosts))


class AsyncTaskMethod(AsyncWriteMethod[P, R]):
    async def start(self, /, *args: P.args, **kwargs: P.kwargs) -> AsyncTask[R]:
        """Starts the task, and does not wait for its end."""
        client = self._grain._client
        return AsyncTask(client, await client._run(self._call(*args, **kwargs).start(client._hosts)))

    def attach(self, id: str) -> AsyncTask[R]:
        """Returns the handle of a task that was started earlier."""
        return self._grain._client.task(self._grain._type, self._grain._key, id)


class _Declaration(Generic[P, R]):
    def __init__(self, prepare: Callable[Concatenate[Any, P], Args[R]]) -> None:
        self._prepare, self.__doc__ = prepare, prepare.__doc__

    def _bind(self, grain: Grain[Any] | None, blocking: type, waiting: type) -> Any:
        if grain is None:
            return self
        bound = waiting if isinstance(grain._client, AsyncClient) else blocking
        return bound(grain, self._prepare, Options(), isinstance(self, read))


class read(_Declaration[P, R]):
    """Declares a read method."""

    @overload
    def __get__(self, grain: Grain[Client], owner: object) -> ReadMethod[P, R]: ...
    @overload
    def __get__(self, grain: Grain[AsyncClient], owner: object) -> AsyncReadMethod[P, R]: ...
    def __get__(self, grain: Grain[Any] | None, owner: object) -> Any:
        return self._bind(grain, ReadMethod, AsyncReadMethod)


class write(_Declaration[P, R]):
    """Declares a method that may change its grain."""

    @overload
    def __get__(self, grain: Grain[Client], owner: object) -> WriteMethod[P, R]: ...
    @overload
    def __get__(self, grain: Grain[AsyncClient], owner: object) -> AsyncWriteMethod[P, R]: ...
    def __get__(self, grain: Grain[Any] | None, owner: object) -> Any:
        return self._bind(grain, WriteMethod, AsyncWriteMethod)


class task(_Declaration[P, R]):
    """Declares a task method."""

    @overload
    def __get__(self, grain: Grain[Client], owner: object) -> TaskMethod[P, R]: ...
    @overload
    def __get__(self, grain: Grain[AsyncClient], owner: object) -> AsyncTaskMethod[P, R]: ...
    def __get__(self, grain: Grain[Any] | None, owner: object) -> Any:
        return self._bind(grain, TaskMethod, AsyncTaskMethod)


@dataclass(frozen=True)
class Topic(Generic[R]):
    _grain: Grain[Client]
    _name: str

    def subscribe(self, *, cursor: str | None = None) -> Stream[Event[R]]:
        """Yields the events from now on, or those after `cursor`, which may be `"start"`."""
        return self._grain._client.subscribe(self._grain._type, self._grain._key, self._name, cursor=cursor)


@dataclass(frozen=True)
class AsyncTopic(Generic[R]):
    _grain: Grain[AsyncClient]
    _name: str

    def subscribe(self, *, cursor: str | None = None) -> AsyncStream[Event[R]]:
        """Yields the events from the stream's opening on, or those after `cursor`, which may be `"start"`."""
        return self._grain._client.subscribe(self._grain._type, self._grain._key, self._name, cursor=cursor)


@dataclass
class topic(Generic[R]):
    """Declares a topic whose events are `R`."""

    name: str

    @overload
    def __get__(self, grain: Grain[Client], owner: object) -> Topic[R]: ...
    @overload
    def __get__(self, grain: Grain[AsyncClient], owner: object) -> AsyncTopic[R]: ...
    def __get__(self, grain: Grain[Any] | None, owner: object) -> Any:
        if grain is None:
            return self
        return AsyncTopic(grain, self.name) if isinstance(grain._client, AsyncClient) else Topic(grain, self.name)


@dataclass
class index(Generic[R]):
    """Declares an index whose rows are `R`."""

    name: str

    @overload
    def __get__(self, indexes: Indexes[Client], owner: object) -> Index[R]: ...
    @overload
    def __get__(self, indexes: Indexes[AsyncClient], owner: object) -> AsyncIndex[R]: ...
    def __get__(self, indexes: Indexes[Any] | None, owner: object) -> Any:
        return self if indexes is None else indexes._client.index(indexes._type, self.name)
