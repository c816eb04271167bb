"""Live reads and subscriptions: server-sent events that are opened again after a disconnection or a retryable error."""

import math
import time
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Generic, TypeVar

import httpx
from httpx_sse import ServerSentEvent

from ._errors import GapError, GranaryError, disconnected, parse_problem
from ._exchange import GRACE, Close, Exchange, Hosts, Receive, Sleep, Steps, backoff, from_json, log

T = TypeVar("T")

SILENCE_TIMEOUT = 35.0
"""A host sends a comment every 15 s."""
STABLE = 5.0
"""A connection that ends sooner counts as a failure, so that a host which accepts and closes gets a backoff too."""
GAPS = {
    "gap": "the subscription has missed events that are no longer kept",
    "reset": "the topic's history has changed, because its grain was deleted or restored",
}


class Feed(Generic[T]):
    """One stream, across its connections. `convert` gets each value with its cursor."""

    def __init__(self, exchange: Exchange, convert: Callable[[Any, str | None], T], cursor: str | None = None) -> None:
        self.has_ended = False
        self._exchange = replace(exchange, is_stream=True, retry=True, headers={"accept": "text/event-stream"})
        self._convert, self._cursor = convert, cursor
        self._requested = self._exchange
        self._response: httpx.Response | None = None
        self._first: ServerSentEvent | None = None
        self._host, self._opened, self._failures = 0, 0.0, 0

    def open(self, hosts: Hosts) -> Steps[None]:
        """Returns after the first message. Until then a subscription has no cursor, and a reconnection could skip events."""
        timeout = hosts.timeout if self._exchange.timeout is None else self._exchange.timeout
        self._first = yield from self._next_event(hosts, time.monotonic() + timeout)

    def next(self, hosts: Hosts) -> Steps[tuple[T] | None]:
        """Returns None after the end. An error sets `has_ended` unless the stream continues."""
        while not self.has_ended:
            event, self._first = self._first, None
            event = event or (yield from self._next_event(hosts, math.inf))
            if event is None:
                break
            # The parser repeats the last ID for an event without one.
            cursor = event.id if event.id and event.id != self._cursor else None
            self._cursor = cursor or self._cursor
            if event.event == "message":
                return (self._convert(from_json(event.data), cursor),)
            if event.event == "failed":
                raise _problem(event)
            if event.event in GAPS:
                gap = GapError("gap", GAPS[event.event])
                gap.error = from_json(event.data)
                raise gap
        return None

    def change(self, name: str, value: str) -> Steps[None]:
        """Continues with another value of a query parameter, on a new connection. Another thread may be waiting in `next`."""
        query = [pair for pair in self._exchange.query if pair[0] != name]
        self._exchange, self._first = replace(self._exchange, query=[*query, (name, value)]), None
        yield from self.disconnect()

    def disconnect(self) -> Steps[None]:
        response, self._response = self._response, None
        if response is not None:
            yield Close(response)

    def _next_event(self, hosts: Hosts, deadline: float) -> Steps[ServerSentEvent | None]:
        while not self.has_ended:
            limit = None
            try:
                if (response := self._response) is None:
                    response = yield from self._connect(hosts, deadline)
                    # A host that is cut off from its cluster accepts a stream, and then sends only comments.
                    limit = min(time.monotonic() + self._exchange.host_timeout(hosts) + GRACE, deadline)
            except GranaryError:
                if self.has_ended:
                    break
                self.has_ended = True
                raise
            try:
                outcome = None if self.has_ended else (yield from _receive(response, limit))
            except GeneratorExit:
                # The caller has given up before the stream began, perhaps by a timeout that is shorter than ours.
                if limit is not None:
                    self._response = None
                    hosts.record_cancellation(self._host, self._opened, self._exchange.host_timeout(hosts) + GRACE)
                raise
            if self._requested is not self._exchange:
                # `change` has outdated this connection, so its end is no failure of the host.
                yield from self.disconnect()
                continue
            if isinstance(outcome, ServerSentEvent):
                hosts.record_response(self._host)
                return outcome
            yield from self.disconnect()
            if outcome is None or self.has_ended:
                break
            if outcome.retryable:
                hosts.leave(self._host)
            # The next request is refused too, and that replaces the token.
            renews = outcome.code == "unauthenticated" and hosts.renews
            if not (outcome.retryable or renews) or time.monotonic() >= deadline:
                self.has_ended = True
                raise outcome
            log.info("reconnecting %r after %s", "/".join(self._exchange.path), outcome)
            self._failures = 0 if time.monotonic() - self._opened >= STABLE else self._failures + 1
            yield Sleep(backoff(self._failures))
        return None

    def _connect(self, hosts: Hosts, deadline: float) -> Steps[httpx.Response]:
        cursor = [] if self._cursor is None else [("cursor", self._cursor)]
        self._requested = self._exchange
        exchange = replace(self._requested, query=self._requested.query + cursor, timeout=deadline - time.monotonic())
        exchange.is_abandoned = lambda: self.has_ended
        response = yield from exchange.run(hosts)
        # The headers had the attempt's timeout. httpx reads this again when it begins with the body.
        response.request.extensions["timeout"]["read"] = SILENCE_TIMEOUT
        self._response, self._host, self._opened = response, exchange.host, time.monotonic()
        return response


def _receive(response: httpx.Response, limit: float | None) -> Steps[ServerSentEvent | GranaryError]:
    """The connection's next event, or why it has ended. `limit` is the time by which its first one is due."""
    while True:
        event: ServerSentEvent | None = None
        why = "the host has closed the stream"
        try:
            event = yield Receive(response, None if limit is None else limit - time.monotonic())
        except (httpx.RequestError, httpx.StreamError) as error:
            why = f"the stream was cut off: {error!r}"
        if event is None and limit is not None and time.monotonic() >= limit:
            return GranaryError("deadline", "the stream has not begun in time", retryable=True)
        if event is None:
            return disconnected(why)
        if event.event == "end":
            return _problem(event)
        # The parser makes an empty event of a comment.
        if event.data:
            return event


def _problem(event: ServerSentEvent) -> GranaryError:
    error = parse_problem(event.data) or GranaryError("bad_reply", f"the event `{event.event}` has no problem document")
    error.committed = "no"
    return error
