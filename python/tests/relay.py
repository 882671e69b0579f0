"""A proxy before a node. It can answer by itself, or lose and replace answers after the node has given them."""

import contextlib
import http.client
import http.server
import json
import sys
import threading

from processes import background

LOSE = object()
LARGE_BYTES = 256 << 10


def rejection(status, code, **details):
    return status, json.dumps(
        {"status": "error", "error": {"code": code, "message": code, "details": details}}
    ).encode()


class Relay(http.server.ThreadingHTTPServer):
    def __init__(self, node):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.node = node
        self.url = f"http://127.0.0.1:{self.server_port}"
        # For the next answers to requests that are no GET: `LOSE`, `None` to pass one on, or a status with a body.
        self.faults = iter([])
        self.path_part = ""
        self.writes = []
        # Gets the path and the body of each request. It can return a status with a body, instead of forwarding.
        self.intercept = lambda path, body: None
        # Is sent before each answer of the node.
        self.interim = b""
        # While this event is not set, an answer slows to ten bytes a second after its first 256 KiB.
        self.passes_large_answers = threading.Event()
        self.passes_large_answers.set()
        background(self.serve_forever, 0.02)

    def handle_error(self, *details):
        # A worker that stops closes the connection of its claim.
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(*details)


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def forward(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        if page := self.server.intercept(self.path, json.loads(body or "null")):
            return self.answer(*page, revision="")
        self.wfile.write(self.server.interim)
        with contextlib.closing(http.client.HTTPConnection(self.server.node.address)) as node:
            node.request(self.command, self.path.removeprefix("/below"), body, self.headers)
            answer = node.getresponse()
            passed = answer.status, answer.read()
        fault = None
        if self.command != "GET" and self.server.path_part in self.path:
            self.server.writes.append(self.headers)
            fault = next(self.server.faults, None)
        if fault is LOSE:
            self.close_connection = True
            return
        self.answer(*(fault or passed), revision=answer.getheader("x-concord-revision", ""))

    def answer(self, status, content, revision):
        self.send_response_only(status)
        # As other proxies do, it changes the case of names and the framing.
        self.send_header("X-Concord-Revision", revision)
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        chunks = b"%x\r\n%s\r\n0\r\n\r\n" % (len(content), content)
        sent = LARGE_BYTES
        self.wfile.write(chunks[:sent])
        while sent < len(chunks) and not self.server.passes_large_answers.wait(0.1):
            self.wfile.write(chunks[sent : sent + 1])
            sent += 1
        if sent < len(chunks):
            self.wfile.write(chunks[sent:])

    do_GET = do_PUT = do_POST = do_DELETE = forward
