#!/usr/bin/env python3
"""A mock payment server for the checkout example: payments.py [PORT [TOKEN]]

POST /charges   {"order", "card", "cents"} with a bearer token and an Idempotency-Key. Returns 201, or 402 for the card
                "declined". A repeated key gets its first response and is not charged again.
GET  /charges   The charges by key, each with the number of requests that carried the key.

It listens on the loopback interface and keeps everything in memory. Port 0 picks a free port.
"""

import json
import sys
import threading
from dataclasses import asdict, dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PORT: int = int(sys.argv[1]) if len(sys.argv) > 1 else 7800
TOKEN: str = sys.argv[2] if len(sys.argv) > 2 else "test-token"


@dataclass
class Charge:
    order: str
    cents: int
    status: int
    requests: int = 0


charges: dict[str, Charge] = {}
lock = threading.Lock()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        with lock:
            listed = {key: asdict(charge) for key, charge in charges.items()}
        self.reply(200, listed)

    def do_POST(self) -> None:
        try:
            body = json.loads(self.rfile.read(int(self.headers["content-length"])))
            new = Charge(body["order"], body["cents"], 402 if body["card"] == "declined" else 201)
        except (KeyError, TypeError, ValueError):
            return self.reply(400, {"error": "expected a JSON object with order, card and cents"})
        if self.headers["authorization"] != f"Bearer {TOKEN}":
            return self.reply(401, {"error": "wrong bearer token"})
        if not (key := self.headers["idempotency-key"]):
            return self.reply(400, {"error": "missing Idempotency-Key"})
        with lock:
            charge = charges.setdefault(key, new)
            charge.requests += 1
        self.reply(charge.status, {"order": charge.order, "cents": charge.cents})

    def reply(self, status: int, value: object) -> None:
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    server = ThreadingHTTPServer(("127.0.0.1", PORT), Handler)
    print(f"http://127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()
