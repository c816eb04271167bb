"""Calls to the addresses that hosts publish, in both clients, against mock hosts. A call returns the ID of its mock."""

import asyncio
import json
import threading
import time
import unittest
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest import mock

from granary_client import AsyncClient, Client, GranaryError, _pool, _routes

HUNG = 30
"""Only a failing test waits for so long."""


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        server, headers = self.server, {"granary-request-id": "1"}
        self.rfile.read(int(self.headers.get("content-length", 0)))
        server.requests.append((self.path, self.headers))
        if self.path == "/healthz":
            reply, headers["granary-host"] = (200, "ok"), server.id
        elif self.path.endswith("/url"):
            reply = server.published[self.path.split("/")[-2]]
        else:
            reply = server.failure or (200, server.id)
            headers |= {"granary-grain-host": server.grain_host} if server.grain_host else {}
        if reply == "hangs":
            server.hanging.set()
            self.rfile.read()
        elif reply != "dies":
            self.send_response(reply[0])
            for name, value in headers.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(json.dumps(reply[1]).encode())

    do_POST = do_GET

    def log_message(self, *_):
        pass


class Blocking(unittest.TestCase):
    def setUp(self):
        self.front, self.b = self.serve("front"), self.serve("b")
        self.front.grain_host, self.front.published["b"] = "b", (200, {"url": self.b.url})

    def serve(self, id):
        server = self.enterContext(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        server.id, server.url, server.hanging = id, f"http://127.0.0.1:{server.server_port}", threading.Event()
        server.requests, server.published, server.grain_host, server.failure = [], {}, None, None
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        self.addCleanup(server.shutdown)
        return server

    def connect(self, url=None, **options):
        self.front.requests.clear()
        self.client = self.enterContext(Client(url or self.front.url, token="secret", **options))

    def finish(self, result):
        return result

    def lookups(self):
        return [thread for thread in threading.enumerate() if thread.name == "granary-client-lookup"]

    def settle(self):
        for thread in self.lookups():
            thread.join()

    def close(self):
        self.client.close()

    def call(self, key="lobby", settles=True, **options):
        result = self.finish(self.client.call("room", key, "say", **options))
        if settles:
            self.settle()
        return result

    def asked(self):
        return sum(path.endswith("/url") for path, _ in self.front.requests)

    def test_calls_follow_their_grains_host_and_other_requests_do_not(self):
        c = self.serve("c")
        self.front.published["c"] = (200, {"url": c.url})
        self.connect()
        self.assertEqual([self.call(), self.call()], ["front", "b"])
        self.assertEqual([headers["authorization"] for _, headers in self.b.requests], [None, "Bearer secret"])
        self.b.grain_host = "c"
        self.assertEqual([self.call(), self.call(), self.call("other")], ["b", "c", "front"])
        self.finish(self.client.send("room", "lobby", "say"))
        self.assertEqual(self.front.requests[-1][0], "/v1/send/room/lobby/say")

    def test_a_host_without_an_address_is_asked_for_again_only_after_a_minute(self):
        for reply in [(200, {"url": None}), (403, {}), (404, {}), (503, {}), (200, [])]:
            with self.subTest(reply), self.assertNoLogs("granary_client", "INFO"):
                self.front.published["b"] = reply
                self.connect()
                self.assertEqual([self.call(), self.call(), self.asked()], ["front", "front", 1])
                self.front.published["b"] = (200, {"url": self.b.url})
                with mock.patch.object(_routes, "time", monotonic=lambda: time.monotonic() + 60):
                    self.assertEqual([self.call(), self.call()], ["front", "b"])

    def test_an_address_is_used_only_while_the_configured_url_confirms_it(self):
        self.connect()
        self.assertEqual([self.call(), self.call()], ["front", "b"])
        with mock.patch.object(_routes, "time", monotonic=lambda: time.monotonic() + 10):
            self.assertEqual([self.call(), self.call(), self.asked()], ["front", "b", 2])
        # Another cluster now stands behind the URL.
        self.front.published["b"] = (404, {})
        with mock.patch.object(_routes, "time", monotonic=lambda: time.monotonic() + 20):
            self.assertEqual([self.call(), self.call()], ["front", "front"])

    def test_an_unusable_address_never_gets_the_token_and_is_logged_once(self):
        other = self.serve("other")
        for url in [other.url, f"{self.b.url}/path", "b", 1]:
            with self.subTest(url), self.assertLogs("granary_client", "WARNING") as logs, mock.patch.object(_routes, "LOOKUP_INTERVAL", 0):
                self.front.published["b"] = (200, {"url": url})
                self.connect()
                self.assertEqual([self.call(), self.call(), self.asked(), len(logs.output)], ["front", "front", 2, 1])
        self.assertEqual([(path, headers["authorization"]) for path, headers in other.requests + self.b.requests], [("/healthz", None)] * 2)

    def test_a_host_that_takes_over_an_address_refuses_its_calls(self):
        self.connect()
        self.call()
        self.b.failure = (421, {"code": "wrong_host", "committed": "unknown"})
        with self.assertLogs("granary_client", "WARNING"):
            self.assertEqual([self.call(retry=False), self.call()], ["front", "front"])
        self.assertEqual([headers["granary-expected-host"] for _, headers in self.b.requests], [None, "b"])
        self.assertEqual({headers["granary-expected-host"] for _, headers in self.front.requests}, {None})

    def test_https_is_never_downgraded(self):
        # The second URL is never used, because the first does not fail.
        self.connect([self.front.url, self.front.url.replace("http:", "https:")])
        with self.assertLogs("granary_client", "WARNING"):
            self.assertEqual([self.call(), self.call(), self.b.requests], ["front", "front", []])

    def test_a_call_that_fails_at_its_host_goes_to_the_configured_url_under_the_same_key(self):
        moved = (503, {"code": "moved", "retryable": True, "committed": "no"})
        for failure, following in [("dies", "front"), ((401, {"code": "unauthenticated"}), "front"), (moved, "b")]:
            with self.subTest(failure), self.assertLogs("granary_client", "DEBUG"):
                self.connect()
                self.call()
                self.b.failure = failure
                self.assertEqual(self.call(), "front")
                self.assertEqual(*(server.requests[-1][1]["idempotency-key"] for server in (self.front, self.b)))
                self.b.failure = None
                self.assertEqual([self.call(), self.asked()], [following, 1])

    def test_a_later_refusal_does_not_hide_that_the_direct_attempt_may_have_committed(self):
        self.connect()
        self.call()
        self.b.failure, self.front.failure = "dies", (403, {"code": "forbidden", "committed": "no"})
        with self.assertRaises(GranaryError) as raised, self.assertLogs("granary_client"):
            self.call()
        self.assertEqual((raised.exception.code, raised.exception.committed), ("forbidden", "unknown"))

    def test_a_call_without_retries_falls_back_only_if_it_was_not_sent(self):
        self.connect()
        self.call()
        self.b.failure = "dies"
        with self.assertRaises(GranaryError) as raised, self.assertLogs("granary_client"):
            self.call(retry=False)
        self.assertEqual((raised.exception.committed, len(self.front.requests)), ("unknown", 2))
        self.connect()
        self.call()
        self.b.shutdown()
        self.b.server_close()
        with self.assertLogs("granary_client"):
            self.assertEqual(self.call(retry=False), "front")

    def test_a_lookup_that_hangs_delays_no_call_and_ends_with_the_client(self):
        self.front.published["b"] = "hangs"
        self.connect()
        with mock.patch("granary_client._addresses.LOOKUP_TIMEOUT", 10 * HUNG), self.assertNoLogs("granary_client", "INFO"):
            while not self.front.hanging.is_set():
                self.assertEqual(self.call(settles=False), "front")
            self.assertEqual(len(self.lookups()), 1)
            self.close()
        self.assertEqual(self.lookups(), [])

    def test_a_lookup_closes_the_connections_that_have_expired(self):
        self.front.published["c"] = (404, {})
        self.connect()
        self.assertEqual([self.call(), self.call()], ["front", "b"])
        self.front.grain_host = "c"
        with mock.patch.object(_pool, "IDLE_TIMEOUT", 0):
            self.call("other")
        [pool] = self.client._pools.values()
        self.assertEqual((list(pool._idle), len(pool._open)), ([self.front.url], 1))

    def test_direct_calls_can_be_switched_off(self):
        self.connect(direct=False)
        self.assertEqual([self.call(), self.call(), self.asked()], ["front", "front", 0])


class Async(Blocking):
    def setUp(self):
        super().setUp()
        self.runner = self.enterContext(asyncio.Runner())

    def connect(self, url=None, **options):
        self.front.requests.clear()
        self.client = client = AsyncClient(url or self.front.url, token="secret", **options)
        self.addCleanup(lambda: self.finish(client.aclose()))

    def finish(self, result):
        return self.runner.run(result)

    def lookups(self):
        return list(asyncio.all_tasks(self.runner.get_loop()))

    def settle(self):
        if tasks := self.lookups():
            self.finish(asyncio.wait(tasks))

    def close(self):
        self.finish(self.client.aclose())

    def test_a_caller_that_keeps_giving_up_on_a_silent_host_gets_the_configured_url(self):
        self.connect()
        self.call()
        self.b.failure = "hangs"
        with self.assertLogs("granary_client"):
            for _ in range(2 * HUNG):
                with suppress(TimeoutError):
                    call = self.client.call("room", "lobby", "say", attempt_timeout=0.001)
                    return self.assertEqual(self.finish(asyncio.wait_for(call, 0.5)), "front")
        self.fail("the client has stayed with the silent host")


class Bounds(unittest.TestCase):
    def test_routes_and_hosts_are_bounded(self):
        routes = _routes.Routes()
        with mock.patch.multiple(_routes, MAX_ROUTES=4, MAX_HOSTS=3):
            self.assertEqual(sum(routes.learn(f"grain/{n}", f"host-{n}") is not None for n in range(9)), 3)
            self.assertEqual(len(routes._routes) + len(routes._older_routes), 5)
            with mock.patch.object(_routes, "time", monotonic=lambda: time.monotonic() + 60):
                self.assertIsNotNone(routes.learn("grain/0", "new"))
