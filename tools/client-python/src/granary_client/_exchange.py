"""A request, repeated on one host after another until it has an outcome or its time is up.

This and the modules built on it do no I/O. Each operation is a generator that yields steps, which the sync and the async
client carry out, so that both follow the same rules.
"""

import base64
import json
import logging
import math
import random
import time
from collections.abc import Callable, Generator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date, datetime
from decimal import Decimal
from email.utils import mktime_tz, parsedate_tz
from itertools import count
from typing import Any, TypeAlias, TypeVar
from urllib.parse import quote, urlencode
from uuid import UUID

import httpx

from ._errors import Committed, GranaryError, bad_arguments, closed, disconnected, parse_problem
from ._routes import Host, Routes

T = TypeVar("T")
log = logging.getLogger("granary_client")

DEFAULT_WINDOW = 600.0
"""How long a host keeps the replies of a type that does not say otherwise."""
CONNECT_TIMEOUT = 3.0
GRACE = 2.0
"""The time for a host's `deadline` error to arrive. A host that is silent for longer has frozen or vanished."""
MAX_ATTEMPT_TIMEOUT = 60.0
MAX_REFUSED_TOKENS = 3
"""A source that keeps returning refused tokens is misconfigured, and waiting will not help."""
MAX_RETRY_AFTER = 1e9
"""Does not overflow `time.sleep`."""
UNANSWERED_CODES = ("disconnected", "unauthenticated", "forbidden", "closed", "user_changed")
"""These say nothing about an earlier request under the same key."""
ADDRESS_CODES = ("disconnected", "bad_reply", "unauthenticated", "wrong_host")
"""From a host's own address, these are about the address and not the call. A gateway at the configured URL may add the token."""
FAILOVER_CODES = ("moved", "no_quorum", "incomplete")
"""A host sends `Retry-After: 1` with these while a grain changes hosts, however soon that ends. They are not about load."""


@dataclass
class Send:
    """Returns the `httpx.Response`. Its body is read, unless it is the success of a stream."""

    url: str
    request: httpx.Request
    is_stream: bool
    deadline: float
    is_upload: bool = False
    """Its body is a stream. It cannot be repeated, and so must not meet an idle connection that is just closing."""


@dataclass
class Sleep:
    seconds: float


@dataclass
class GetToken:
    """Returns the token, or None. If the current one is `refused`, it is replaced."""

    refused: str | None
    timeout: float


@dataclass
class Receive:
    """Returns the next event of this stream's response, or None after the last or after the timeout."""

    response: httpx.Response
    timeout: float | None


@dataclass
class Close:
    response: httpx.Response


@dataclass
class Spawn:
    """Runs steps in the background, until they end or the client closes."""

    steps: "Steps[None]"


Step: TypeAlias = Send | Sleep | GetToken | Receive | Close | Spawn
Steps: TypeAlias = Generator[Step, Any, T]
"""A step's exception is thrown into the generator."""


class Hosts:
    """A client's settings, and the host that requests begin with."""

    def __init__(self, url: str | Sequence[str], renews: bool, timeout: float, attempt_timeout: float, direct: bool) -> None:
        self.urls = [_base_url(url) for url in ([url] if isinstance(url, str) else url)]
        if not self.urls:
            raise ValueError("`url` is empty: give the URL of at least one host")
        self.renews, self.timeout, self.attempt_timeout = renews, timeout, attempt_timeout
        self.current = 0
        self.routes = Routes() if direct else None
        """None without direct calls, and once the client is closed."""
        self.user: tuple[object, str] | None = None
        """The issuer and subject of the first token that had them."""
        self._silence, self._counted_until = 0.0, time.monotonic()

    def leave(self, host: int) -> None:
        """Moves on from a host that has failed, unless another request has already done so."""
        if self.current == host:
            self.current = (host + 1) % len(self.urls)
            self._silence, self._counted_until = 0.0, time.monotonic()

    def record_response(self, host: int) -> None:
        if self.current == host:
            self._silence, self._counted_until = 0.0, time.monotonic()

    def record_cancellation(self, host: int, began: float, limit: float) -> None:
        """Leaves a host once cancelled waits add up to `limit` without any response.

        A cancellation is no failure, but callers whose timeouts are shorter than ours must not stay on a frozen host forever.
        """
        if self.current == host:
            now = time.monotonic()
            # Concurrent requests do not count the same time twice.
            self._silence, self._counted_until = self._silence + now - max(began, self._counted_until), now
            if self._silence >= limit:
                self.leave(host)


class Rotation:
    """The order of one request's attempts. `Retry-After` delays no other request, because it may be about a single grain."""

    def __init__(self, hosts: Hosts) -> None:
        self.host, self._turn, self._not_before = hosts.current, 0, [-math.inf] * len(hosts.urls)

    def advance(self, error: GranaryError, backs_off: bool) -> float:
        """Moves to the next host that has not asked for a longer wait, and returns the pause before its attempt."""
        now, size = time.monotonic(), len(self._not_before)
        if error.code not in FAILOVER_CODES:
            self._not_before[self.host] = now + error._retry_after
        resume = max(now, min(self._not_before))
        while True:
            self.host, self._turn = (self.host + 1) % size, self._turn + 1
            # Each host gets one attempt before the first pause.
            if backs_off and self._turn % size == 0:
                resume = max(resume, now + backoff(self._turn // size - 1))
            if self._not_before[self.host] <= resume:
                return resume - now


@dataclass
class Exchange:
    """A request. The timeouts default to the client's."""

    method: str
    path: Sequence[str]
    """The segments after `/v1`, not yet encoded."""
    query: list[tuple[str, str]] = field(default_factory=list)
    headers: dict[str, str] = field(default_factory=dict)
    body: str = ""
    is_write: bool = False
    key: str | None = None
    is_own_key: bool = False
    """The caller has chosen the key, and may have used it before."""
    window: float = DEFAULT_WINDOW
    is_stream: bool = False
    retry: bool = True
    timeout: float | None = None
    attempt_timeout: float | None = None
    is_abandoned: Callable[[], bool] | None = None
    """Ends the retries of a stream that another thread has closed."""
    grain: str | None = None
    """The type and key of a call, which may go straight to its grain's host."""
    host: int = 0
    """The index of the last attempt's host."""
    _is_in_doubt: bool = False

    def host_timeout(self, hosts: Hosts) -> float:
        return min(hosts.attempt_timeout if self.attempt_timeout is None else self.attempt_timeout, MAX_ATTEMPT_TIMEOUT)

    def run(self, hosts: Hosts) -> Steps[httpx.Response]:
        """Returns a successful response. An error's `committed` is about all attempts."""
        if not all(isinstance(segment, str) and segment for segment in self.path):
            raise bad_arguments(f"a key, a name or a task's ID must be a text that is not empty: {self.path[1:]!r}")
        if self.key is not None and not is_header_value(self.key):
            raise bad_arguments(f"invalid idempotency key {self.key!r}: expected a text of visible ASCII characters")
        try:
            return (yield from self._repeat(hosts))
        except GranaryError as error:
            error.idempotency_key = self.key if error.task is None else None
            # Only a host's final answer covers an earlier request under the caller's key.
            may_be_repeat = self.is_own_key and (error.retryable or error.code in UNANSWERED_CODES)
            if error.committed != "yes" and not self.is_write:
                error.committed = "no"
            elif error.committed != "yes" and (self._is_in_doubt or may_be_repeat):
                error.committed = "unknown"
            raise

    def _repeat(self, hosts: Hosts) -> Steps[httpx.Response]:
        began = time.monotonic()
        deadline = began + (hosts.timeout if self.timeout is None else self.timeout)
        rotation = Rotation(hosts)
        refused, refusals, incomplete = None, 0, None
        for failures in count():
            if self.is_abandoned and self.is_abandoned():
                raise closed()
            self.host, now, token, direct = rotation.host, time.monotonic(), None, None
            try:
                token = yield from self._token(hosts, refused, deadline - now)
                direct, url = self._route(hosts, is_first=failures == 0)
                return (yield from self._attempt(hosts, url, token, deadline - time.monotonic(), direct))
            except GranaryError as failure:
                error = failure
            if error.retryable and direct is None:
                hosts.leave(self.host)
            if error.committed == "unknown":
                self._is_in_doubt = True
                # A retry after the host has forgotten this attempt's reply would run the call a second time.
                deadline = min(deadline, now + self.window) if self.key else deadline
            if direct is not None:
                self._fall_back(hosts, direct, error)
                if time.monotonic() >= deadline:
                    raise _gave_up(began, error)
                continue
            is_refused = error.code == "unauthenticated" and not error.retryable
            refused, refusals = (token, refusals + 1) if is_refused else (refused, 0)
            renews = is_refused and hosts.renews and refusals < MAX_REFUSED_TOKENS
            # With a task's ID, the call has succeeded in starting it.
            is_final = error.task is not None or not (error.retryable or renews)
            # A host has not run a request whose token it has refused, so even one that is sent only once can go again.
            if is_final or not (self.retry or renews):
                raise error
            # One failure is routine, such as an expired token or a host that restarts.
            log.log(logging.WARNING if failures else logging.DEBUG, "retrying %r after %s", "/".join(self.path), error)
            pause = rotation.advance(error, backs_off=refusals != 1)
            incomplete = error if error.code == "incomplete" else incomplete
            if time.monotonic() + pause >= deadline:
                # `incomplete` says what is missing. Later attempts may only have failed to reach the hosts that it names.
                raise incomplete or _gave_up(began, error)
            yield Sleep(pause)
        raise AssertionError("the count has no end")

    def _route(self, hosts: Hosts, is_first: bool) -> tuple[Host | None, str]:
        """Returns an attempt's URL, and the grain's host if that is its address."""
        host = routes.host_of(self.grain) if is_first and self.grain and (routes := hosts.routes) else None
        return (host, url) if host and (url := host.url) else (None, hosts.urls[self.host])

    def _fall_back(self, hosts: Hosts, direct: Host, error: GranaryError) -> None:
        """Raises the error of the attempt at the grain's host, unless the call may go to the configured URLs."""
        if error.task is not None:
            raise error
        is_unusable = error.code in ADDRESS_CODES
        # Closing the client breaks its connections, which says nothing about their hosts.
        if self.grain and (routes := hosts.routes):
            if is_unusable:
                direct.give_up(error.message)
            elif error.retryable:
                routes.forget(self.grain)
        has_not_arrived = is_unusable and error.committed == "no"
        if not (has_not_arrived or self.retry and (is_unusable or error.retryable)):
            raise error
        log.debug("retrying %r after %s", "/".join(self.path), error)

    def _token(self, hosts: Hosts, refused: str | None, timeout: float) -> Steps[str | None]:
        try:
            token: str | None = yield GetToken(refused, min(timeout, MAX_ATTEMPT_TIMEOUT))
        except Exception as error:
            raise GranaryError("unauthenticated", f"the token source failed: {error!r}", retryable=True) from error
        if token is not None and not (isinstance(token, str) and is_header_value(token.strip())):
            raise bad_arguments("the token must be None, or a text of visible ASCII characters that is not empty")
        user = _user_of(token)
        hosts.user = hosts.user or user
        if user != hosts.user:
            raise GranaryError("user_changed", "the token is not that of the client's first user: create a client for each user")
        return token

    def _attempt(self, hosts: Hosts, url: str, token: str | None, left: float, direct: Host | None) -> Steps[httpx.Response]:
        """An error's `committed` is about this attempt alone."""
        # The token source may have been slow, and a retry that is sent after its window could run a second time.
        if left <= 0:
            raise GranaryError("deadline", "no time was left for an attempt", retryable=True)
        began, request = time.monotonic(), self._request(hosts, url, token, left)
        if direct is not None:
            # The pool may open a new connection, to a host that has since taken over the address.
            request.headers["granary-expected-host"] = direct.id
        try:
            response: httpx.Response = yield Send(url, request, self.is_stream, began + left)
        except GeneratorExit:
            if direct is not None:
                direct.record_cancellation(began, self.host_timeout(hosts) + GRACE)
            else:
                hosts.record_cancellation(self.host, began, self.host_timeout(hosts) + GRACE)
            raise
        except httpx.RequestError as failure:
            was_sent = not isinstance(failure, httpx.ConnectError | httpx.ConnectTimeout | httpx.ProxyError)
            raise disconnected(f"no response from {url}: {failure!r}", "unknown" if was_sent else "no") from failure
        if direct is not None:
            direct.silent_since = None
        # Only a stream's first message shows that its host works.
        elif not (self.is_stream and response.is_success):
            hosts.record_response(self.host)
        if not response.is_success:
            error = error_of(url, response)
            error.task, error._retry_after = response.headers.get("granary-task"), _retry_after(response)
            # A host says `unknown` of any keyed request that it refuses, since that may be a repeat. This attempt has not run.
            is_refusal = error.code in ("unauthenticated", "forbidden", "wrong_host") and error.committed == "unknown"
            error.committed = "no" if is_refusal else error.committed
            raise error
        if "granary-request-id" not in response.headers:
            yield Close(response)
            raise GranaryError("bad_reply", f"{url} has answered without the headers of a Granary host", "unknown")
        return response

    def _request(self, hosts: Hosts, url: str, token: str | None, left: float) -> httpx.Request:
        allowed = min(self.host_timeout(hosts), left)
        headers = {"user-agent": "granary-client-python", **self.headers}
        if not self.is_stream:
            headers["granary-timeout"] = milliseconds(allowed)
        if self.key is not None:
            headers["idempotency-key"] = self.key
        if token is not None:
            # A token that was read from a file ends with a newline.
            headers["authorization"] = f"Bearer {token.strip()}"
        silence = min(allowed + GRACE, left)
        timeouts = httpx.Timeout(silence, connect=min(CONNECT_TIMEOUT, silence)).as_dict()
        try:
            # Dots are encoded too, because httpx and proxies remove the segments `.` and `..`.
            path = "/".join(quote(segment, safe="").replace(".", "%2E") for segment in self.path)
            target = f"{url}/v1/{path}" + (f"?{urlencode(self.query, quote_via=quote)}" if self.query else "")
            return httpx.Request(self.method, target, headers=headers, content=self.body, extensions={"timeout": timeouts})
        except (UnicodeEncodeError, httpx.InvalidURL) as error:
            raise bad_arguments(f"the request cannot be encoded: {error}") from error


def _gave_up(began: float, last: GranaryError) -> GranaryError:
    return GranaryError("deadline", f"gave up after {time.monotonic() - began:.1f} s; last error: {last.message}", retryable=True)


def _user_of(token: str | None) -> tuple[object, str] | None:
    """None for anything but a JSON Web Token. The host verifies it."""
    try:
        claims = json.loads(base64.urlsafe_b64decode((token or "").split(".")[1] + "=="))
        return claims.get("iss"), claims["sub"]
    except (ValueError, LookupError, AttributeError):
        return None


def is_header_value(text: object) -> bool:
    """httpx would report any other as a failure of the connection."""
    return isinstance(text, str) and text.isascii() and text.isprintable() and text == text.strip() != ""


def error_of(url: str, response: httpx.Response) -> GranaryError:
    problem, by_status = parse_problem(response.content), _proxy_error(url, response.status_code)
    # A gateway's JSON may have a `code` too, which does not make its 503 final.
    is_outage = by_status.retryable and "granary-request-id" not in response.headers
    return problem if problem and (problem.retryable or not is_outage) else by_status


def _retry_after(response: httpx.Response) -> float:
    """The seconds that a 429 or 503 asks for, as a number or as a date. An invalid header asks for none."""
    value = response.headers.get("retry-after", "") if response.status_code in (429, 503) else ""
    try:
        until = parsedate_tz(value)
        return max(0, min(mktime_tz(until) - time.time() if until else int(value), MAX_RETRY_AFTER))
    except (ValueError, OverflowError):
        return 0


def _proxy_error(url: str, status: int) -> GranaryError:
    """A proxy may have passed the request on before it has failed, but not before it has refused it."""
    has_failed = status >= 500 or status == 408
    message = f"{url} has answered {status} without a problem document"
    return GranaryError("disconnected", message, "unknown" if has_failed else "no", retryable=has_failed or status == 429)


def _base_url(url: str) -> str:
    try:
        parsed = httpx.URL(url)
    except httpx.InvalidURL as error:
        raise ValueError(f"invalid URL {url!r}: {error}") from error
    if parsed.userinfo:
        raise ValueError("a URL has credentials: pass a token instead")
    if parsed.scheme not in ("http", "https") or not parsed.host or parsed.query or parsed.fragment:
        raise ValueError(f"invalid URL {url!r}: expected http:// or https://, a host and no query")
    return str(parsed).rstrip("/")


def backoff(failures: int) -> float:
    """From 100 ms to 5 s, with jitter so that the clients of a failed host do not all return at once."""
    return min(0.1 * (1 << min(failures, 6)), 5) * random.uniform(0.5, 1)


def milliseconds(seconds: float) -> str:
    return f"{math.ceil(seconds * 1000)}ms"


def from_json(text: str | bytes, committed: Committed = "no", *, key: str | None = None, task: str | None = None) -> Any:
    """Decodes a reply, which a proxy may have cut short. The other arguments are for the error."""
    try:
        return json.loads(text)
    except (ValueError, RecursionError) as cause:
        error = GranaryError("bad_reply", f"the reply cannot be read as JSON: {cause}", committed)
        error.idempotency_key, error.task = key, task
        raise error from cause


def to_json(value: object) -> str:
    try:
        return json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(",", ":"), default=_plain)
    except (TypeError, ValueError) as error:
        raise bad_arguments(f"a value cannot be serialized as JSON: {error}") from error


def _plain(value: object) -> object:
    if isinstance(value, datetime) and value.utcoffset() is None:
        raise ValueError(f"{value} has no time zone")
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, Decimal) and value.is_finite():
        return f"{value:f}"
    if isinstance(value, UUID):
        return str(value)
    if isinstance(value, Mapping):
        return dict(value)
    raise TypeError(f"{type(value).__name__} has no JSON form")
