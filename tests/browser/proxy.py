"""A reverse proxy that serves one replica under a sub-path, with nginx's Host handling and error page."""

import http.client
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PREFIX = "/quorate"
BAD_GATEWAY = b"<html>\r\n<head><title>502 Bad Gateway</title></head>\r\n<body><h1>502 Bad Gateway</h1></body>\r\n</html>"
HOP_HEADERS = ("connection", "content-length", "transfer-encoding")


class Proxy(ThreadingHTTPServer):
    """Listens on a free loopback port until `shutdown`."""

    def __init__(self, upstream: str) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.upstream = upstream
        # False is nginx's default, which sends the upstream's address as Host.
        self.forwards_host = True
        self.url = f"http://127.0.0.1:{self.server_port}{PREFIX}/"
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    server: Proxy

    def forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        headers = {name.lower(): value for name, value in self.headers.items()}
        if not self.server.forwards_host:
            headers["host"] = self.server.upstream
        upstream = http.client.HTTPConnection(self.server.upstream, timeout=60)
        try:
            upstream.request(self.command, self.path.removeprefix(PREFIX), body or None, headers)
            response = upstream.getresponse()
            status, returned, body = response.status, response.getheaders(), response.read()
        except (OSError, http.client.HTTPException):
            status, returned, body = 502, [("content-type", "text/html")], BAD_GATEWAY
        finally:
            upstream.close()
        self.send_response_only(status)
        for name, value in returned:
            if name.lower() not in HOP_HEADERS:
                self.send_header(name, value)
        self.send_header("content-length", str(len(body)))
        try:
            self.end_headers()
            self.wfile.write(body)
        except ConnectionError:
            pass  # The browser timed out or closed the tab.

    do_GET = do_POST = do_DELETE = forward
