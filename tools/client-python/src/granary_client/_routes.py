"""Where a grain's calls can go without being forwarded: the hosts of grains, and the addresses that those publish.

It has no lock, which a fork could inherit in the locked state. A race between threads costs a route or a further lookup.
"""

import logging
import time
from dataclasses import dataclass

log = logging.getLogger("granary_client")

MAX_ROUTES = 100_000
"""For each of the two generations. Bounds the memory of a client that calls ever new grains."""
MAX_HOSTS = 1024
"""Bounds what the hosts that have left the cluster leave behind."""
LOOKUP_INTERVAL = 60.0
"""Keeps a client that cannot use an address from asking for it after every call."""
ADDRESS_LIFETIME = 10.0
"""The configured URL may come to lead to another cluster, and the old one must then stop getting calls."""


@dataclass
class Host:
    id: str
    url: str | None = None
    """An address at which this host has answered."""
    expires: float = 0
    next_lookup: float = 0
    """Set when a lookup begins, so that one which ends with its event loop needs no cleanup."""
    has_warned: bool = False
    silent_since: float | None = None
    """The start of the first call that was cancelled since the last response."""

    def accept(self, url: str) -> None:
        self.url, self.has_warned, self.silent_since = url, False, None
        self.expires = self.next_lookup = time.monotonic() + ADDRESS_LIFETIME

    def give_up(self, cause: str) -> None:
        level = logging.DEBUG if self.has_warned else logging.WARNING
        self.url, self.has_warned, self.next_lookup = None, True, time.monotonic() + LOOKUP_INTERVAL
        log.log(level, "no direct calls to the host %s: %s", self.id, cause)

    def record_cancellation(self, began: float, limit: float) -> None:
        """Callers whose timeouts are shorter than ours must not stay on a frozen host forever."""
        self.silent_since = since = self.silent_since or began
        if self.url is not None and time.monotonic() - since >= limit:
            self.give_up(f"no response from {self.url}")


class Routes:
    def __init__(self) -> None:
        # With two generations, old routes are forgotten without a list in the order of their use.
        self._routes: dict[str, str] = {}
        self._older_routes: dict[str, str] = {}
        self._hosts: dict[str, Host] = {}

    def host_of(self, grain: str) -> Host | None:
        if (older := self._older_routes.get(grain)) is not None:
            self._remember(grain, older)
        host = self._hosts.get(self._routes.get(grain, ""))
        return host if host and time.monotonic() < host.expires else None

    def learn(self, grain: str, id: str) -> Host | None:
        """Takes the host that a forwarded call's reply has named. Returns it if its address is to be looked up now."""
        now = time.monotonic()
        self._remember(grain, id)
        if id not in self._hosts and len(self._hosts) >= MAX_HOSTS:
            self._hosts = {host.id: host for host in self._hosts.copy().values() if now < host.next_lookup}
            if len(self._hosts) >= MAX_HOSTS:
                return None
        host = self._hosts.setdefault(id, Host(id))
        if now < host.next_lookup:
            return None
        host.next_lookup = now + LOOKUP_INTERVAL
        return host

    def forget(self, grain: str) -> None:
        """The grain's host may be cut off from its cluster, although this client reaches it."""
        self._routes.pop(grain, None)
        self._older_routes.pop(grain, None)

    def _remember(self, grain: str, id: str) -> None:
        if len(self._routes) >= MAX_ROUTES:
            self._older_routes, self._routes = self._routes, {}
        self._older_routes.pop(grain, None)
        self._routes[grain] = id
