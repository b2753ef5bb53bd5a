"""Serves the console from its source files, for whoever changes it: serve-console.py HOST:PORT [LOCAL-PORT].

Calls are handed on to the replica at that address, which must have no TLS."""

import pathlib
import re
import sys
import urllib.error
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

SERVER = pathlib.Path(__file__).parents[1] / "crates/server/src"
LEFT_OUT = ("import ", "//", "/*", "*")


def script():
    """All modules in one, as `console.rs` joins them."""
    modules = re.findall(r'include_str!\("(console/\w+\.js)"\)', (SERVER / "console.rs").read_text())
    lines = [line.strip() for module in modules for line in (SERVER / module).read_text().splitlines()]
    return "\n".join(line.removeprefix("export ") for line in lines if line and not line.startswith(LEFT_OUT))


FILES = {
    "/": ("text/html", lambda: (SERVER / "console/page.html").read_text()),
    "/console.css": ("text/css", lambda: (SERVER / "console/style.css").read_text()),
    "/console.js": ("text/javascript", script),
}


class Handler(BaseHTTPRequestHandler):
    replica = ""

    def answer(self, code, kind, body):
        self.send_response(code)
        self.send_header("content-type", kind)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        if self.path in FILES:
            kind, text = FILES[self.path]
            self.answer(200, f"{kind}; charset=utf-8", text().encode())
        else:
            self.hand_on()

    def hand_on(self):
        length = int(self.headers.get("content-length") or 0)
        headers = {name: self.headers[name] for name in ("content-type", "authorization") if name in self.headers}
        call = urllib.request.Request(f"http://{self.replica}{self.path}", self.rfile.read(length) or None, headers,
                                      method=self.command)
        try:
            with urllib.request.urlopen(call, timeout=60) as answer:
                self.answer(answer.status, "application/json", answer.read())
        except urllib.error.HTTPError as refusal:
            self.answer(refusal.code, "application/json", refusal.read())

    do_POST = do_DELETE = hand_on


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    Handler.replica = sys.argv[1]
    port = int(sys.argv[2]) if len(sys.argv) > 2 else 8000
    print(f"http://127.0.0.1:{port}/")
    ThreadingHTTPServer(("127.0.0.1", port), Handler).serve_forever()
